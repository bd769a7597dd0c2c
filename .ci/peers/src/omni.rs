//! Three servers of OmniPaxos as threads, and clients on one socket, with one command in each datagram.
//!
//! The servers keep their logs in memory, and have no sessions and no store.

use std::collections::HashMap;
use std::net::{SocketAddr, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use bincode::config::legacy;
use bincode::serde::{decode_from_slice, encode_into_std_write, encode_to_vec};
use omnipaxos::macros::Entry;
use omnipaxos::util::LogEntry;
use omnipaxos::{ClusterConfig, OmniPaxosConfig, ServerConfig};
use omnipaxos_storage::memory_storage::MemoryStorage;
use rustix::event::{PollFd, PollFlags, poll};
use serde::{Deserialize, Serialize};

use crate::{MEASURED, Result, WARM_UP};

/// The first word names the command.
#[derive(Clone, Debug, Serialize, Deserialize, Entry)]
struct Command([u64; 8]);

const LEADER: u64 = 1;
const TICK: Duration = Duration::from_millis(10);
/// The most datagrams that a server reads from a socket before it sends.
const BURST: usize = 256;

fn bind() -> Result<UdpSocket> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    rustix::net::sockopt::set_socket_recv_buffer_size(&socket, 4 << 20)?;
    Ok(socket)
}

/// Returns the time of each measured command. The servers end with the process.
pub fn load(clients: usize) -> Result<Vec<Duration>> {
    let (servers, client) = ([bind()?, bind()?, bind()?], bind()?);
    let addresses =
        servers.iter().map(UdpSocket::local_addr).collect::<std::io::Result<Vec<_>>>()?;
    let front = bind()?;
    client.connect(front.local_addr()?)?;
    front.connect(client.local_addr()?)?;
    let mut front = Some(front);
    for (id, socket) in (LEADER..).zip(servers) {
        let (addresses, front) = (addresses.clone(), front.take());
        thread::spawn(move || serve(id, &socket, &addresses, front).expect("a server has failed"));
    }
    client.set_read_timeout(Some(Duration::from_secs(10)))?;
    let (mut asked, mut next, mut begins, mut latencies) = (HashMap::new(), 0, None, Vec::new());
    loop {
        while asked.len() < clients {
            asked.insert(next, Instant::now());
            client.send(&encode_to_vec(Command([next; 8]), legacy())?)?;
            next += 1;
        }
        let mut name = [0; 8];
        client.recv(&mut name)?;
        let (since, now) = (asked.remove(&u64::from_le_bytes(name)), Instant::now());
        let begins = *begins.get_or_insert(now + WARM_UP);
        if now >= begins + MEASURED {
            return Ok(latencies);
        }
        latencies.extend(since.filter(|_| now >= begins).map(|since| now - since));
    }
}

/// Only the leader has a socket for clients.
fn serve(
    id: u64,
    socket: &UdpSocket,
    addresses: &[SocketAddr],
    front: Option<UdpSocket>,
) -> Result<()> {
    let cluster_config =
        ClusterConfig { configuration_id: 1, nodes: vec![1, 2, 3], ..Default::default() };
    let server_config = ServerConfig {
        pid: id,
        election_tick_timeout: 10,
        leader_priority: u32::from(id == LEADER),
        ..Default::default()
    };
    let mut server =
        OmniPaxosConfig { cluster_config, server_config }.build(MemoryStorage::default())?;
    let sockets = || [Some(socket), front.as_ref()].into_iter().flatten();
    sockets().try_for_each(|it| it.set_nonblocking(true))?;
    let (mut buffer, mut outgoing, mut bytes) = (vec![0; 1 << 16], Vec::new(), Vec::new());
    let (mut ticks_at, mut answered) = (Instant::now(), 0);
    loop {
        if Instant::now() >= ticks_at {
            server.tick();
            ticks_at = Instant::now() + TICK;
        }
        let leads = server.get_current_leader() == Some((id, true));
        let mut waiting: Vec<_> = sockets()
            .take(1 + usize::from(leads))
            .map(|it| PollFd::new(it, PollFlags::IN))
            .collect();
        poll(&mut waiting, Some(&TICK.try_into()?))?;
        let has_news = |at: usize| waiting.get(at).is_some_and(|it| !it.revents().is_empty());
        for _ in (0..BURST).take_while(|_| has_news(0)) {
            let Ok(length) = socket.recv(&mut buffer) else { break };
            server.handle_incoming(decode_from_slice(&buffer[..length], legacy())?.0);
        }
        for _ in (0..BURST).take_while(|_| has_news(1)) {
            let Some(Ok(length)) = front.as_ref().map(|it| it.recv(&mut buffer)) else { break };
            let command: Command = decode_from_slice(&buffer[..length], legacy())?.0;
            server.append(command).map_err(|error| format!("{error:?}"))?;
        }
        server.take_outgoing_messages(&mut outgoing);
        for message in outgoing.drain(..) {
            bytes.clear();
            encode_into_std_write(&message, &mut bytes, legacy())?;
            socket.send_to(&bytes, addresses[(message.get_receiver() - LEADER) as usize])?;
        }
        for entry in server.read_decided_suffix(answered).unwrap_or_default() {
            if let (LogEntry::Decided(Command([name, ..])), Some(front)) = (entry, &front) {
                // The client may have gone.
                let _ = front.send(&name.to_le_bytes());
            }
            answered += 1;
        }
    }
}
