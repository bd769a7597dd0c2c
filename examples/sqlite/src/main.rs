//! With arguments, this is a whole member: try `init local`. Without, it shows a cluster at work.

use std::{env, fs, io, io::Write, process::ExitCode, time::Duration};

use synod::{AnyStateMachine, Client, ClusterConfig, DiskError, Member, Outcome, cli::Application};
use synod_sqlite::{Sqlite, View};

fn main() -> Result<ExitCode, DiskError> {
    let machine = AnyStateMachine::on_disk(Sqlite::open);
    if env::args_os().len() > 1 {
        let application = Application::new("synod-sqlite", machine);
        return Ok(application.version(env!("CARGO_PKG_VERSION")).main());
    }
    let config: ClusterConfig = ClusterConfig::sample("demo", 3, 7301)?.parse()?;
    let base = env::temp_dir().join(format!("synod-sqlite-{}", std::process::id()));
    let start = |name| Member::start(&config, &base, name, &machine);
    let names = ["n1", "n2", "n3"];
    names.iter().try_for_each(|name| Member::create(&config, &base, name))?;
    let mut members = names.into_iter().map(start).collect::<Result<Vec<_>, _>>()?;

    let (mut client, within) = (Client::new(&config)?, Duration::from_secs(30));
    let mut run = |sql: &str| match client.propose(sql.as_bytes(), within)? {
        Outcome::Done(done) => Ok(writeln!(io::stdout(), "{sql}\n    {}", done.answer)?),
        other => Err(DiskError::from(format!("{sql}: {other:?}"))),
    };
    run(
        "CREATE TABLE fruit (name TEXT PRIMARY KEY); INSERT INTO fruit VALUES ('fig') RETURNING name",
    )?;
    run("INSERT INTO fruit VALUES (random())")?;
    println!("n3 stops.");
    members.pop();
    run("INSERT INTO fruit VALUES ('plum') RETURNING name")?;
    println!("n3 starts again.");
    members.push(start("n3")?);
    for member in &members {
        let view = member.reader::<View>().current().wait(within)?;
        let own = view.0.lock().map_err(|_| "a reader has panicked")?;
        let all: String =
            own.db.query_one("SELECT group_concat(name) FROM fruit", [], |row| row.get(0))?;
        println!("{} has {all} in its own file.", member.name());
    }
    drop(members);
    Ok(fs::remove_dir_all(base).map(|()| ExitCode::SUCCESS)?)
}
