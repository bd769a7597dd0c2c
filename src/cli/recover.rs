//! `synod recover`: founds a new cluster with what one member has on disk.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;

use super::config::ConfigFile;
use super::init::{Layout, found};
use super::output::{Ended, Verdict, fail, fail_by, grouped, say};
use crate::cluster::census::{MemberList, RoleState};
use crate::cluster::config::{ClusterConfig, MemberConfig};
use crate::cluster::member::ROLE_KINDS;
use crate::cluster::rescue::{RescueError, Rescued};
use crate::runtime::journal::disk::inspect;
use crate::runtime::journal::folder::Directory;

/// Create a new cluster from the disk of one stopped member, after most disks are lost for good.
///
/// The new cluster begins with the member's last snapshot and all its later votes. It lacks what the other members have
/// decided without this one, and it may contain writes that were never acknowledged. If a majority of the members can
/// still start, start them, and use `synod member replace` instead.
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
    /// If a part between the member's snapshot and its votes is deleted, take the state before that part.
    #[arg(long)]
    partial: bool,
}

pub(super) fn run(args: &Args) -> Ended {
    let config = args.file.read().map_err(fail_by(Verdict::BadUse))?;
    let member = survivor(args).map_err(fail_by(Verdict::BadUse))?;
    let name = member.name.clone();
    let refuse = |words: String| fail(format_args!("{words}. Nothing was made"), Verdict::NotDone);
    has_no_quorum(&config, &member).map_err(refuse)?;
    let read = Rescued::read(
        &config.with_only(member),
        "".as_ref(),
        &name,
        &config.machine.start(),
        args.partial,
    );
    let rescued = read.map_err(|error| match error {
        RescueError::Trimmed(..) => {
            refuse(format!("{error}. With --partial, take the state before the gap"))
        }
        RescueError::Member(_) => refuse(error.to_string()),
    })?;
    let state = PathBuf::from(format!(".recover-{}.snapshot", std::process::id()));
    let saved = rescued.save(&config, &state);
    saved.map_err(|error| {
        fail(format_args!("cannot write {}: {error}", state.display()), Verdict::NotWritten)
    })?;
    let founded = found(&args.layout, Some(&state));
    let _ = fs::remove_file(state);
    founded.inspect(|_| explain(&name, &rescued))
}

/// The member whose data directory this is. The file need not list it, and its addresses do not matter.
fn survivor(args: &Args) -> Result<MemberConfig, String> {
    let folders = ROLE_KINDS.map(|kind| Some(args.from.join(kind.name())).filter(|it| it.is_dir()));
    let Some(first) = folders.iter().flatten().next() else {
        return Err(format!(
            "{} is not the data directory of a member: take one like data/n1",
            args.from.display()
        ));
    };
    let role = inspect(&Directory::look(first))
        .map_err(|error| format!("{}: {error}", first.display()))?
        .member;
    let [leader, acceptor] = folders.map(|folder| folder.and("localhost:1".parse().ok()));
    let member = MemberConfig::new(role.split('/').next().unwrap_or_default(), leader, acceptor);
    Ok(MemberConfig { data: args.from.clone(), ..member })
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

fn explain(name: &str, Rescued { commands, from_votes, missing, .. }: &Rescued) {
    say(format_args!(
        "\nThe new cluster begins with the state of {name} after {} commands.",
        grouped(commands)
    ));
    say(format_args!(
        "It may lack what the others decided without {name}. Nobody can tell from this disk."
    ));
    if *missing > 0 {
        say(format_args!(
            "It does lack {} log entries, of which {name} has no usable vote.",
            grouped(missing)
        ));
    }
    if *from_votes > 0 {
        let count = grouped(from_votes);
        say(format_args!(
            "It may have too much: the last {count} commands had the vote of {name}, and perhaps no other."
        ));
    }
    say(
        "Give all clients the new file and new keys, and never start the old members again. The file has default settings.",
    );
}
