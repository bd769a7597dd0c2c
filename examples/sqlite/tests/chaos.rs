//! Kills, pauses and cuts off real members: `cargo test --test chaos -- ROUNDS`.
//!
//! After every fifth round, the disk of n1 is full for SQLite. The member stops, and starts again.

mod bank;

use std::collections::BTreeSet;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::{env, fs};

use synod::lab::{Chaos, Program, run_member};
use synod::{AnyStateMachine, ClusterConfig, Context, DiskError, DiskMachine, DiskSync, Instance};
use synod_sqlite::{Sqlite, View};

/// Gets no new pages while its file `full` exists, which it renames to `stopped` when that hurts.
struct Cramped(Sqlite, std::path::PathBuf);

impl DiskMachine for Cramped {
    const NAME: &str = Sqlite::NAME;
    const VERSION: u32 = Sqlite::VERSION;
    const SYNC: Option<DiskSync<View>> = Sqlite::SYNC;
    type View = View;

    fn apply(&mut self, context: Context, command: &[u8]) -> Result<Vec<u8>, DiskError> {
        if self.1.exists() {
            self.0.db.pragma_update(None, "max_page_count", 1)?;
        }
        self.0
            .apply(context, command)
            .inspect_err(|_| _ = fs::rename(&self.1, self.1.with_file_name("stopped")))
    }

    fn applied(&self) -> Result<Instance, DiskError> {
        self.0.applied()
    }

    fn view(&self) -> Result<View, DiskError> {
        self.0.view()
    }

    fn save(view: &View, to: &mut dyn std::io::Write) -> Result<(), DiskError> {
        Sqlite::save(view, to)
    }

    fn restore(folder: &Path, from: &mut dyn std::io::Read) -> Result<(), DiskError> {
        Sqlite::restore(folder, from)
    }
}

fn member(signs: &Path, arguments: &[String]) -> Result<ExitCode, DiskError> {
    let is_first = arguments.first().is_some_and(|name| name == "n1");
    let full = signs.join(if is_first { "full" } else { "never" });
    let machine =
        AnyStateMachine::on_disk(move |folder| Ok(Cramped(Sqlite::open(folder)?, full.clone())));
    let code = run_member(&machine, arguments.to_vec());
    if is_first
        && fs::rename(
            signs.join("stopped"),
            signs.join(format!("restart-{}", fs::read_dir(signs)?.count())),
        )
        .is_ok()
    {
        return Err(Command::new(env::current_exe()?).args(env::args_os().skip(1)).exec().into());
    }
    Ok(code)
}

/// Compares the files that the members have left.
fn have_equal_rows(signs: &Path, config: &ClusterConfig) -> Result<(), DiskError> {
    let within = |folder: &Path| -> Result<_, DiskError> {
        let all = fs::read_dir(folder)?.flatten().map(|it| it.path()).filter(|it| it.is_dir());
        Ok(all.max().ok_or("no folder is left")?)
    };
    let mut states = BTreeSet::new();
    for member in config.members.iter().filter(|it| it.leader.is_some()) {
        let own = Sqlite::open(&within(&within(signs)?.join(&member.data).join("machine"))?)?;
        let all =
            "SELECT group_concat(concat_ws(' ', rowid, account, amount, trim(note))) FROM moves";
        states.insert(own.db.query_one(all, [], |row| row.get::<_, String>(0))?);
    }
    (states.len() == 1).ok_or("the databases differ".into())
}

fn main() -> Result<ExitCode, DiskError> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let rounds = match &arguments[..] {
        [first, signs, rest @ ..] if first == "member" => return member(Path::new(signs), rest),
        [rounds] => rounds.parse()?,
        _ => 20,
    };
    let signs = env::temp_dir().join(format!("synod-sqlite-chaos-{}", std::process::id()));
    fs::create_dir(&signs)?;
    let program = Program::this(&["member", &signs.to_string_lossy()])?;
    let judge = |round: Option<u64>, config: &ClusterConfig| {
        let judged = match round {
            None => have_equal_rows(&signs, config),
            Some(round) if round % 5 == 1 && round < rounds => {
                fs::write(signs.join("full"), "").map_err(Into::into)
            }
            Some(_) => Ok(()),
        };
        judged.err().map(|error| error.to_string())
    };
    let chaos = Chaos { rounds, snapshot: 400_000, data: signs.clone(), ..Chaos::default() };
    let report =
        chaos.run_with(program, &bank::Bank(AnyStateMachine::on_disk(Sqlite::open)), judge)?;
    let names = fs::read_dir(&signs)?.flatten().map(|it| it.file_name());
    let stops = names.filter(|name| name.to_string_lossy().starts_with("restart")).count();
    println!(
        "{} acknowledged, {} lost, {} twice; a full disk stopped n1 {stops} times",
        report.acknowledged, report.lost, report.applied_twice
    );
    assert!(report.holds() && stops > 0, "{:?}", report.problem);
    Ok(fs::remove_dir_all(signs).map(|()| ExitCode::SUCCESS)?)
}
