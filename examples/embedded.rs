//! Replicates your own state machine. Three members run in this process, communicate over UDP, and keep journals on
//! disk. In production, each member is a process on its own machine. Async tasks write `.await` for each `.wait()`.
//!
//!     cargo run --no-default-features --example embedded

use std::net::UdpSocket;

use serde::{Deserialize, Serialize};
use synod::{ClusterConfig, Context, SecretKey, Typed, TypedMachine};

/// A state machine: the sum of all commands.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sum(u64);

impl TypedMachine for Sum {
    const NAME: &str = "sum";
    type Command = u32;
    type Reply = u64;

    fn apply(&mut self, _: Context, more: u32) -> u64 {
        self.0 += u64::from(more);
        self.0
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut cluster = ClusterConfig::builder("sum").key(SecretKey::generate()?);
    let mut founders = Vec::new();
    for name in ["n1", "n2", "n3"] {
        let free_port = UdpSocket::bind("127.0.0.1:0")?;
        let address = free_port.local_addr()?.to_string();
        cluster = cluster.founder(name, &address);
        founders.push((name, address, free_port));
    }

    let folder = std::env::temp_dir().join(format!("synod-sum-{}", std::process::id()));
    let mut members = Vec::new();
    for (name, address, free_port) in founders {
        drop(free_port);
        let machine = Typed(Sum::default());
        members.push(cluster.start(name, &address, folder.join(name), machine).wait()?);
    }

    let client = members[0].client()?.typed::<u32, u64>();
    client.propose(&1).wait()?;
    client.propose(&2).wait()?;
    assert_eq!(client.propose(&3).wait()?, 6);
    println!("1 + 2 + 3 is 6, as three members know");

    drop(members);
    Ok(std::fs::remove_dir_all(folder)?)
}
