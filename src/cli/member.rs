//! `synod member`: lists and changes the members of a running cluster.

use std::time::Duration;

use clap::{Parser, Subcommand};
use synod_paxos::Quorums;

use super::application::for_operator;
use super::config::{AddressArgs, ConfigFile, seconds};
use super::output::{
    Bars, Exit, Verdict, fail, fail_by, grouped, json_of_members, say, table, warn,
};
use super::terms::{are_of_raft, in_terms, term};
use crate::advice::{Remedy, advice};
use crate::client::census::{ListedMember, ListedRole, MemberList, RoleState};
use crate::client::change::{Change, ChangeError};
use crate::config::{ClusterConfig, MemberConfig};

/// List, add, remove, replace, move or promote the members of a running cluster, or choose its primary.
///
/// The cluster serves clients during a change. Each command returns when the change is complete, and can be said again:
/// nothing is done twice. Old copies of the cluster's file keep working while one of their leaders is a member.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod member list
  synod member replace n3                          after: synod node n3 --join
  synod member add n4 --host node4.example.org     after: synod node n4 --join --host node4.example.org
  synod member remove n2")]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the members that the cluster has now. If no quorum confirms the list, it is shown with exit code 3.
    #[command(after_help = "Examples:
  synod member list
  synod member list --file > new.toml")]
    List(ListArgs),
    /// Add a member. First start it with `synod node NAME --join` and the same addresses. A member that has one role
    /// gets the other.
    #[command(after_help = "Examples:
  synod member add n4 --host node4.example.org
  synod member add witness --acceptor node5.example.org:7102
  synod member add n5 --host node6.example.org --learner")]
    Add {
        #[command(flatten)]
        placed: PlacedArgs,
        /// Let the member only follow: it has the state, but never campaigns, and counts in no quorum.
        #[arg(long)]
        learner: bool,
    },
    /// Make a learner an ordinary member, once it has caught up. With the addresses that it was started with, its
    /// acceptor joins too.
    #[command(after_help = "Examples:
  synod member promote n5 --host node6.example.org")]
    Promote(PlacedArgs),
    /// Make a member the primary, once it has caught up. No member stops.
    #[command(after_help = "Examples:
  synod member handover n2")]
    Handover(HandoverArgs),
    /// Remove a member, whether it runs or not. Switch it off only after the command has said so.
    #[command(after_help = "Examples:
  synod member remove n2")]
    Remove(ChangeArgs),
    /// Give a member a new disk. First start it with `synod node NAME --join` on an empty data directory.
    #[command(after_help = "Examples:
  synod member replace n3
  synod member replace n3 --host node9.example.org     on another machine")]
    Replace(PlacedArgs),
    /// Give a member new addresses. First stop it, move its data directory, and start it with these addresses. The
    /// other members must form a quorum.
    #[command(after_help = "Examples:
  synod member move n2 --host node9.example.org     after: synod node n2 --host node9.example.org")]
    Move(PlacedArgs),
}

#[derive(Debug, Parser)]
struct ListArgs {
    #[command(flatten)]
    config: ConfigFile,
    /// Print a configuration file with these members.
    #[arg(long, conflicts_with = "json")]
    file: bool,
    /// Wait at most this many seconds for answers.
    #[arg(long, default_value_t = 1.0, value_parser = seconds)]
    timeout: f64,
    /// Print one line of JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Parser)]
struct HandoverArgs {
    /// The name of the member.
    name: String,
    #[command(flatten)]
    file: ConfigFile,
    /// Give up waiting after this many seconds.
    #[arg(long, default_value_t = 30.0, value_parser = seconds)]
    timeout: f64,
    /// Print the members as one line of JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Parser)]
struct PlacedArgs {
    #[command(flatten)]
    addresses: AddressArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Parser)]
struct ChangeArgs {
    /// The name of the member.
    name: String,
    #[command(flatten)]
    file: ConfigFile,
    /// Make the change even if the cluster could then survive no failure, if the new member seems too small for
    /// the state, or if too few members answer. The cluster then stops until enough of them do.
    #[arg(long)]
    force: bool,
    /// The sizes of the new quorums, for a cluster that does not use majorities.
    #[arg(long, num_args = 2, value_names = ["PHASE1", "PHASE2"])]
    quorums: Vec<u8>,
    /// Give up waiting after this many seconds. A new member must fetch the whole state in this time.
    #[arg(long, default_value_t = 300.0, value_parser = seconds)]
    timeout: f64,
    /// Print the new members as one line of JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &Args) -> Exit {
    let (own, addresses) = match &args.command {
        Command::List(args) => return list(args),
        Command::Remove(own) => (own, &AddressArgs::default()),
        Command::Handover(HandoverArgs { name, file, timeout, json }) => {
            let config = file.read_for_client().map_err(fail_by(Verdict::BadUse))?;
            return apply(
                &Change::hand_over(name),
                &config,
                *timeout,
                *json,
                &format!("{name} is primary."),
            );
        }
        Command::Add { placed: it, .. }
        | Command::Promote(it)
        | Command::Replace(it)
        | Command::Move(it) => (&it.change, &it.addresses),
    };
    let (name, config) = (&own.name, own.file.read_for_client().map_err(fail_by(Verdict::BadUse))?);
    let given = match args.command {
        // A later file lists a learner without its acceptor.
        Command::Promote(_) => addresses.member_with_both_roles(name, &config),
        _ => addresses.member(name, &config),
    };
    let given = given.map_err(fail_by(Verdict::BadUse))?;
    let placed = || -> Result<&MemberConfig, Verdict> {
        let is_added = matches!(args.command, Command::Add { .. } | Command::Promote(_));
        let listed = given.as_ref().or(config.member(name).ok().filter(|_| is_added));
        listed.ok_or_else(|| {
            fail(format_args!("say where {name} runs, with --host"), Verdict::BadUse)
        })
    };
    let (mut change, done) = match &args.command {
        Command::Add { learner: false, .. } => (Change::add(placed()?), "takes part."),
        Command::Add { learner: true, .. } => (Change::add_learner(placed()?), "follows."),
        Command::Promote(_) => (Change::promote(placed()?), "takes part, and may become primary."),
        Command::Move(_) => (
            Change::move_to(placed()?),
            "takes part at the addresses below. If a copy of its data directory remains elsewhere, delete that copy.",
        ),
        Command::Replace(_) => (
            given.as_ref().map_or_else(|| Change::replace(name), Change::replace_at),
            "takes part with its new disk. Its earlier disks are refused from now on.",
        ),
        _ => (
            Change::remove(name),
            "is not a member any more, and nobody needs its disk. Switch it off.",
        ),
    };
    if own.force {
        change = change.forced();
    }
    if let [.., phase1, phase2] = own.quorums[..] {
        change =
            change.with_quorums(Quorums::Sizes { phase1: phase1.into(), phase2: phase2.into() });
    }
    apply(&change, &config, own.timeout, own.json, &format!("{name} {done}"))
}

fn apply(change: &Change, config: &ClusterConfig, timeout: f64, as_json: bool, done: &str) -> Exit {
    let spinner = Bars::new(!as_json).spinner();
    let within = Duration::from_secs_f64(timeout);
    let applied = change.apply(config, within, |words| spinner.set_message(words.to_owned()));
    spinner.finish_and_clear();
    let members = applied.map_err(|error| match error {
        ChangeError::Invalid(_) => fail(error, Verdict::BadUse),
        ChangeError::Refused(_) => fail(error, Verdict::NotDone),
        ChangeError::Unfinished(_) => fail(error, Verdict::Unknown),
    })?;
    if as_json {
        json_of_members(&members);
    } else {
        say(format_args!("{}\n", for_operator(&in_terms(done, &members.config))));
        show(&members, config);
    }
    Ok(Verdict::Holds)
}

fn list(args: &ListArgs) -> Exit {
    let config = args.config.read().map_err(fail_by(Verdict::BadUse))?;
    let members = MemberList::ask(&config, Duration::from_secs_f64(args.timeout))
        .map_err(fail_by(Verdict::NotDone))?;
    match (args.file, args.json) {
        (true, _) => {
            let mut config = members.config.clone();
            if config.settings.keys.written.take().is_some() {
                say("# Copy the secret line `key` from the earlier file.");
            }
            say(config.to_toml().trim_end())
        }
        (_, true) => json_of_members(&members),
        _ => show(&members, &config),
    }
    members.misplaced.iter().for_each(|words| warn(format_args!("synod: {words}")));
    if !members.confirmed {
        let words = "no quorum has confirmed this list, so it may lack later changes: `synod status` tells why";
        return Err(fail(words, Verdict::Unknown));
    }
    Ok(Verdict::Holds)
}

fn show(list: &MemberList, file: &ClusterConfig) {
    let MemberList { epoch, begin, version, config, .. } = list;
    let cluster = config.identity().called();
    say(format_args!(
        "epoch {epoch} of {cluster}, since instance {}, protocol {version}",
        grouped(begin.0)
    ));
    let mut rows =
        table(["member", "leader", "acceptor", "disk", "speaks", "state"].map(term), &[]);
    rows.may_leave_out(&[4, 3]);
    for ListedMember { name, leader, acceptor, learner } in &list.members {
        let roles = || acceptor.iter().chain(leader);
        let address = |role: &Option<ListedRole>| {
            role.as_ref().map_or("none".to_owned(), |it| it.address.clone())
        };
        let disk = roles().find_map(|role| role.disk.as_ref()?.get(..8)).unwrap_or("first");
        let speaks = roles()
            .filter_map(|role| role.speaks)
            .min()
            .map(|it| it.to_string())
            .unwrap_or_default();
        let state = match roles().map(|role| role.state).max().unwrap_or(RoleState::Silent) {
            RoleState::Up if *learner => "learner",
            RoleState::Up if are_of_raft() => "follower",
            RoleState::Up => "takes part",
            RoleState::Primary => term("primary"),
            RoleState::Leaving => "removed, still needed",
            RoleState::CatchingUp => "catches up",
            RoleState::Starting => "starts",
            RoleState::OtherDisk => "has a new disk: replace it",
            RoleState::Silent => "no answer",
        };
        let name = for_operator(name);
        rows.add_row([&name, &address(leader), &address(acceptor), disk, &speaks, state]);
    }
    say(rows);
    let listed = config.listed();
    let (all, (phase1, phase2)) = (listed.acceptors().count(), listed.sizes());
    say(format_args!(
        "\nA quorum is left after the loss of {} of the {all} {}.",
        all.saturating_sub(phase1.max(phase2)),
        term("acceptors")
    ));
    if !list.released {
        say("The last change is not released yet: keep all these members running.");
    }
    if !file.parties().eq(config.parties()) {
        let usual = "Your file lists other members. `synod member list --file` prints a new one.";
        let words = advice(Remedy::RenewFile, usual);
        if !words.is_empty() {
            say(for_operator(&words));
        }
    }
}
