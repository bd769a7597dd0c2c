//! Measures three members with a large database, on Linux: `cargo bench -- MEGABYTES [DATAGRAM]`.
//!
//! One client fills the database with commands of 1.5 MiB. Then each member is killed and started
//! again, and one is replaced while the client goes on.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use synod::{Answer, Client, ClusterConfig, DiskError, Outcome};

const ROWS: usize = 384;
const ROW: usize = 4096;
const WITHIN: Duration = Duration::from_secs(120);

struct Cluster {
    folder: PathBuf,
    members: [Option<Child>; 3],
}

impl Cluster {
    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_synod-sqlite"));
        command.args(words.split(' ')).current_dir(&self.folder);
        command.env("SYNOD_CONFIG", "c/cluster.toml");
        command
    }

    fn say(&self, words: &str) -> Result<String, DiskError> {
        Ok(String::from_utf8(self.command(words).output()?.stdout)?)
    }

    fn start(&mut self, at: usize) -> Result<(), DiskError> {
        let log = fs::File::options().create(true).append(true).open(self.folder.join("log"))?;
        let mut command = self.command(&format!("node n{} --join", at + 1));
        self.members[at] = Some(command.stdout(Stdio::null()).stderr(log).spawn()?);
        Ok(())
    }

    /// Returns the most memory that the member has had, in MB.
    fn kill(&mut self, at: usize) -> Result<u64, DiskError> {
        let mut member = self.members[at].take().ok_or("it does not run")?;
        let status = fs::read_to_string(format!("/proc/{}/status", member.id()))?;
        member.kill()?;
        member.wait()?;
        let peak = status.split("VmHWM:").nth(1).and_then(|it| it.split_whitespace().next());
        Ok(peak.ok_or("the member has ended by itself")?.parse::<u64>()? * 1024 / 1_000_000)
    }

    fn wait_until_healthy(&self) -> Result<Duration, DiskError> {
        let began = Instant::now();
        while !self.say("status --timeout 0.2")?.contains("c is healthy") {
            if began.elapsed() > WITHIN {
                return Err(self.say("status")?.into());
            }
        }
        Ok(began.elapsed())
    }

    fn elections(&self) -> Result<usize, DiskError> {
        Ok(fs::read_to_string(self.folder.join("log"))?.matches("candidate from now on").count())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..3).for_each(|at| _ = self.kill(at));
    }
}

/// Returns the reply, and the time that it took.
fn run(client: &mut Client, sql: &str) -> Result<(String, Duration), DiskError> {
    let began = Instant::now();
    match client.propose(sql.as_bytes(), WITHIN)? {
        Outcome::Done(done) => match done.answer {
            Answer::Reply(text) if !text.starts_with(b"error") => {
                Ok((String::from_utf8_lossy(&text).into(), began.elapsed()))
            }
            other => Err(other.to_string().into()),
        },
        other => Err(format!("{other:?}").into()),
    }
}

fn spread(mut times: Vec<Duration>) -> String {
    times.sort();
    let [median, most, longest] = [50, 99, 100].map(|it| times[(times.len() - 1) * it / 100]);
    format!("{} commands: median {median:.0?}, 99 % {most:.0?}, longest {longest:.0?}", times.len())
}

fn main() -> Result<(), DiskError> {
    let mut numbers = env::args().filter_map(|it| it.parse::<usize>().ok());
    let count = numbers.next().unwrap_or(2_000) * 1_000_000 / (ROWS * ROW) + 1;
    let folder = env::temp_dir().join(format!("synod-sqlite-large-{}", std::process::id()));
    fs::create_dir(&folder)?;
    let (file, mut cluster) =
        (folder.join("c/cluster.toml"), Cluster { folder, members: [None, None, None] });
    cluster.say("init c --port 7311")?;
    if let Some(bytes) = numbers.next() {
        fs::write(&file, fs::read_to_string(&file)? + &format!("[network]\ndatagram = {bytes}\n"))?;
    }
    (0..3).try_for_each(|at| cluster.start(at))?;
    let mut client = Client::new(&ClusterConfig::from_bytes(&fs::read(&file)?)?)?;
    run(&mut client, "CREATE TABLE t (a)")?;

    let sql = format!(
        "INSERT INTO t VALUES {}",
        vec![format!("('{}')", "x".repeat(ROW - 5)); ROWS].join(",")
    );
    let before = cluster.elections()?;
    let times =
        (0..count).map(|_| Ok(run(&mut client, &sql)?.1)).collect::<Result<_, DiskError>>()?;
    println!("filled by {}; {} elections", spread(times), cluster.elections()? - before);

    for at in 0..3 {
        cluster.wait_until_healthy()?;
        let peak = cluster.kill(at)?;
        cluster.start(at)?;
        println!(
            "n{} had {peak} MB at most, and is back after {:.1?}",
            at + 1,
            cluster.wait_until_healthy()?
        );
    }

    cluster.kill(2)?;
    fs::remove_dir_all(cluster.folder.join("c/data/n3"))?;
    cluster.start(2)?;
    let (began, mut times) = (Instant::now(), Vec::new());
    let mut replacing =
        cluster.command("member replace n3 --timeout 600").stdout(Stdio::null()).spawn()?;
    while replacing.try_wait()?.is_none() {
        times.push(run(&mut client, &format!("INSERT INTO t VALUES ('{}')", "y".repeat(ROW)))?.1);
        thread::sleep(Duration::from_millis(2));
    }
    assert!(replacing.wait()?.success());
    let rows = count * ROWS + times.len();
    println!("n3 is replaced after {:.1?}, beside {}", began.elapsed(), spread(times));
    cluster.wait_until_healthy()?;
    assert!(cluster.say("member handover n3")?.contains("n3 is primary"));
    assert_eq!(run(&mut client, "SELECT max(rowid) FROM t")?.0, format!("{rows}\n"));
    println!(
        "the members had {:?} MB at most",
        [cluster.kill(0)?, cluster.kill(1)?, cluster.kill(2)?]
    );
    Ok(fs::remove_dir_all(&cluster.folder)?)
}
