//! `synod recover`: founds a new cluster with what one member has on disk.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;

use super::Application;
use super::config::ConfigFile;
use super::init::{Layout, found};
use super::output::{Exit, Verdict, fail, fail_by, grouped, say};
use super::restore::{StateFile, explain_revision};
use super::snapshot::open;
use crate::client::census::{MemberList, RoleState};
use crate::config::{ClusterConfig, MemberConfig};
use crate::env::folder::Directory;
use crate::member::rescue::{RescueError, Rescued};
use crate::membership::party::ROLE_KINDS;
use crate::storage::journal::disk::inspect;

/// Create a new cluster from the disk of one stopped member, after most disks are lost for good.
///
/// The new cluster begins with the member's last snapshot and all its later votes. It lacks what the other members have
/// decided without this one, and it may contain writes that were never acknowledged. If a majority of the members can
/// still start, start them, and use `synod member replace` instead. The command only reads the member's disk. If the
/// state machine has revisions of its own, they go on above all that the old cluster can have had.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod recover again --from prod/data/n1 --config prod/cluster.toml
  synod recover again --from data/n1 --host node1.example.org --host node4.example.org --host node5.example.org")]
pub(super) struct Args {
    #[command(flatten)]
    layout: Layout,
    /// The data directory of the stopped member.
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    #[command(flatten)]
    file: ConfigFile,
    /// Take the part that the disk has, even if it cannot have all writes, for example because its votes are lost.
    #[arg(long)]
    partial: bool,
}

pub(super) fn run(args: &Args, application: &Application) -> Exit {
    let mut config = args.file.read().map_err(fail_by(Verdict::BadUse))?;
    application.sign(&mut config);
    let member = survivor(args).map_err(fail_by(Verdict::BadUse))?;
    let name = member.name.clone();
    let refuse = |words: String| fail(format_args!("{words}. Nothing was made"), Verdict::NotDone);
    has_no_quorum(&config, &member).map_err(refuse)?;
    let (only, machine) = (config.with_only(member), application.machine(&config));
    let mut rescued = Rescued::read(&only, args.file.folder(), &name, &machine, args.partial)
        .map_err(|error| refuse(with_advice(&error)))?;
    let revision = rescued.raise_revision().map_err(refuse)?;
    let file = StateFile::write(&rescued.stored(), &rescued.identity(&config))?;
    let layout = args.layout.with_tolerant_timing();
    let verdict = found(&layout, Some((file.path(), &open(file.path())?)), application)?;
    if let Some(revision) = revision {
        explain_revision(revision);
    }
    explain(&name, &rescued);
    Ok(verdict)
}

/// The error, and what `--partial` would do about it.
pub(super) fn with_advice(error: &RescueError) -> String {
    match error {
        RescueError::Trimmed(..)
        | RescueError::NoVotes(..)
        | RescueError::Removed(_)
        | RescueError::Differs(..) => {
            format!("{error}. With --partial, take the part that this disk has")
        }
        RescueError::Member(_) | RescueError::Empty(_) => error.to_string(),
    }
}

/// The member whose data directory this is. The file need not list it, and its addresses do not matter.
fn survivor(args: &Args) -> Result<MemberConfig, String> {
    let folders = ROLE_KINDS.map(|kind| Some(args.from.join(kind.name())).filter(|it| it.is_dir()));
    // One journal is enough to tell the name.
    let names = folders.iter().flatten().map(|folder| {
        let role = inspect(&Directory::look(folder)).map(|journal| journal.member);
        role.map_err(|error| format!("{}: {error}", folder.display()))
    });
    let role = names.reduce(Result::or).unwrap_or_else(|| {
        let from = args.from.display();
        Err(format!("{from} is not the data directory of a member: take one like data/n1"))
    })?;
    let data = std::path::absolute(&args.from).map_err(|error| error.to_string())?;
    let [leader, acceptor] = folders.map(|folder| folder.and("localhost:1".parse().ok()));
    let member = MemberConfig::new(role.split('/').next().unwrap_or_default(), leader, acceptor);
    Ok(MemberConfig { data, ..member })
}

/// Returns an error if the old cluster can go on, with the members that answer and the stopped one.
fn has_no_quorum(config: &ClusterConfig, stopped: &MemberConfig) -> Result<(), String> {
    let Ok(list) = MemberList::ask(config, Duration::from_secs(1)) else { return Ok(()) };
    let has_disk =
        |state| !matches!(state, RoleState::Silent | RoleState::OtherDisk | RoleState::Leaving);
    let left = list.members.iter().filter(|member| {
        let is_stopped = member.name == stopped.name && stopped.acceptor.is_some();
        member.acceptor.as_ref().is_some_and(|role| is_stopped || has_disk(role.state))
    });
    let left: Vec<&str> = left.map(|member| &*member.name).collect();
    let (phase1, phase2) = list.config.listed().sizes();
    if left.len() < phase1.max(phase2) {
        return Ok(());
    }
    Err(format!(
        "{} are a quorum, so nothing need be lost: start them, and use `synod member replace` for the others. To \
         recover all the same, stop all members first",
        left.join(", ")
    ))
}

fn explain(name: &str, rescued: &Rescued) {
    let commands = grouped(rescued.commands);
    say(format_args!(
        "\nThe new cluster begins with the state of {name} after {commands} commands."
    ));
    doubts(name, rescued).iter().for_each(say);
    say(
        "Give all clients the new file and new keys, and never start the old members again. The file has the settings of a new cluster.",
    );
}

/// How the rescued state may differ from that of the cluster, in sentences.
pub(super) fn doubts(name: &str, rescued: &Rescued) -> Vec<String> {
    let Rescued { from_votes, missing, uncertain, partial, .. } = rescued;
    let mut doubts = vec![format!(
        "It may lack what the others decided without {name}. Nobody can tell from this disk."
    )];
    doubts.extend(partial.iter().map(|why| format!("It is only a part: {why}.")));
    if *missing > 0 {
        let count = grouped(missing);
        doubts
            .push(format!("It does lack {count} log entries, of which {name} has no usable vote."));
    }
    if *from_votes > 0 {
        let count = grouped(from_votes);
        doubts.push(format!(
            "It may have too much: the last {count} commands had the vote of {name}, and perhaps no other."
        ));
    }
    if *uncertain > 0 {
        let count = grouped(uncertain);
        doubts.push(format!(
            "It may have wrong writes: {count} log entries are votes for a primary that was replaced. They are right \
             if {name} had caught up with the last primary."
        ));
    }
    doubts
}
