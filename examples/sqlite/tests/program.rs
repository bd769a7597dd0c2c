//! The program, as its user runs it.

use std::fs;
use std::io::Write;
use std::net::UdpSocket;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use synod::ClusterConfig;

struct Cluster {
    folder: PathBuf,
    members: Vec<Child>,
}

impl Cluster {
    fn start() -> Self {
        let folder =
            std::env::temp_dir().join(format!("synod-sqlite-program-{}", std::process::id()));
        fs::create_dir(&folder).unwrap();
        let free = [(); 6].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let mut ports = free.map(|socket| socket.local_addr().unwrap().port()).into_iter();
        let file = ClusterConfig::sample_at("c", 3, || ports.next().unwrap()).unwrap();
        fs::write(folder.join("cluster.toml"), file).unwrap();
        let mut cluster = Cluster { folder, members: Vec::new() };
        for name in ["n1", "n2", "n3"] {
            let member =
                cluster.command(&["node", name, "--new"]).stdout(Stdio::null()).spawn().unwrap();
            cluster.members.push(member);
        }
        cluster
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_synod-sqlite"));
        command
            .args(arguments)
            .current_dir(&self.folder)
            .env_remove("SYNOD_CONFIG")
            .stderr(Stdio::null());
        command
    }

    /// Returns the exit code and the output.
    fn run(&self, arguments: &[&str], input: &str) -> (Option<i32>, String) {
        let mut child =
            self.command(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    }

    fn propose(&self, sql: &str) -> String {
        let (code, reply) = self.run(&["propose", "-", "--timeout", "30"], sql);
        assert_eq!(code, Some(0), "{reply}");
        reply
    }

    /// Asks until `status` ends with this code, and has these words.
    fn await_status(&self, code: i32, words: &str) -> String {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let status = self.run(&["status"], "");
            if status.0 == Some(code) && status.1.contains(words) {
                return status.1;
            }
            assert!(Instant::now() < deadline, "{}", status.1);
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for member in &mut self.members {
            let _ = member.kill();
            let _ = member.wait();
        }
        let _ = fs::remove_dir_all(&self.folder);
    }
}

#[test]
fn the_program_takes_a_large_command_and_notices_a_member_that_differs() {
    let cluster = Cluster::start();
    assert!(cluster.run(&["--version"], "").1.starts_with("synod-sqlite 0.1.0 (synod "));
    let inserts = "INSERT INTO t VALUES (1);".repeat(4_000);
    let reply = cluster.propose(&format!("CREATE TABLE t (a); {inserts} SELECT count(*) FROM t"));
    assert!(reply.contains("4000"), "{reply}");
    let status = cluster.await_status(0, "MiB on disk");
    assert!(!status.contains("the store has"), "{status}");

    let folders = fs::read_dir(cluster.folder.join("data/n3/machine")).unwrap();
    let file =
        folders.map(|folder| folder.unwrap().path().join("db.sqlite")).find(|file| file.exists());
    let behind_its_back = rusqlite::Connection::open(file.unwrap()).unwrap();
    let deadline = Instant::now() + Duration::from_secs(60);
    while behind_its_back.execute("DELETE FROM t WHERE rowid = 7", []).is_err() {
        assert!(Instant::now() < deadline, "n3 does not apply the command");
    }
    cluster.propose("INSERT INTO t VALUES (2)");
    cluster.await_status(1, "n3/leader: has another state than most leaders");
}
