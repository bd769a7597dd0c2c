//! The commands in groups, for `synod --help` and the manual page.

use std::fmt::Write;
use std::path::Path;
use std::{fs, io};

use clap::Command;

/// Each group with its commands, and what they do in a few words.
const GROUPS: [(&str, &[(&str, &str)]); 5] = [
    (
        "Try it",
        &[
            ("demo", "Run a cluster in one process, and see it agree"),
            ("explore", "Watch a cluster in a browser, and try to break it"),
        ],
    ),
    (
        "Use a cluster",
        &[
            ("put", "Store a value under a key"),
            ("get", "Print the value of a key"),
            ("delete", "Delete a key"),
            ("cas", "Replace a value if it is the expected one"),
            ("keys", "List keys"),
            ("log", "Print or follow the chosen commands"),
            ("propose", "Send any bytes to the state machine"),
            ("gateway", "Serve the store to Redis clients"),
        ],
    ),
    (
        "Run a cluster",
        &[
            ("init", "Create a new cluster"),
            ("node", "Run one member"),
            ("status", "Show the health of the cluster"),
            ("member", "Change the members, or choose the primary"),
            ("auth", "Manage the secret keys"),
            ("snapshot", "Save a backup, or show what is in one"),
            ("recover", "Create a new cluster from one surviving disk"),
            ("inspect", "Show and verify a journal"),
            ("load", "Measure a running cluster under load"),
        ],
    ),
    (
        "Check the protocol",
        &[
            ("check", "Visit every state of small clusters"),
            ("mutants", "Add faults to the protocol, and see each one caught"),
            ("prove", "Prove that a chosen value stays chosen, at any size"),
            ("simulate", "Run whole clusters in virtual time, with faults"),
            ("chaos", "Kill, pause and cut off real members under load"),
            ("replay", "Judge what real members have recorded"),
            ("bench", "Measure clusters, quorums or the checker"),
        ],
    ),
    (
        "Set up your shell",
        &[("completions", "Print a completion script"), ("manpages", "Write the manual pages")],
    ),
];

/// The groups, with only those commands that this program has.
fn groups(program: &Command) -> impl Iterator<Item = (&str, Vec<(&'static str, &'static str)>)> {
    let own = |all: &[(&'static str, &'static str)]| -> Vec<_> {
        all.iter().copied().filter(|(name, _)| program.find_subcommand(name).is_some()).collect()
    };
    GROUPS
        .into_iter()
        .map(move |(heading, all)| (heading, own(all)))
        .filter(|(_, all)| !all.is_empty())
}

/// Makes the help list the commands in groups, which clap cannot do by itself.
pub(super) fn grouped(program: Command) -> Command {
    let (styles, mut list) = (program.get_styles(), String::new());
    let (header, literal) = (styles.get_header(), styles.get_literal());
    for (heading, commands) in groups(&program) {
        let _ = writeln!(list, "{header}{heading}:{header:#}");
        for (name, summary) in commands {
            let _ = writeln!(list, "  {literal}{name:<12}{literal:#} {summary}");
        }
        list.push('\n');
    }
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}`synod help COMMAND` has the details, and examples.\n\n\
         {header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    program.help_template(template)
}

pub(super) fn write_manpages(program: Command, folder: &Path) -> io::Result<()> {
    let mut list = String::new();
    for (heading, commands) in groups(&program) {
        let _ = writeln!(list, ".SH \"{}\"", heading.to_uppercase());
        for (name, summary) in commands {
            let _ = writeln!(list, ".TP\n\\fBsynod\\-{name}\\fR(1)\n{summary}");
        }
    }
    clap_mangen::generate_to(program, folder)?;
    let path = folder.join("synod.1");
    let page = fs::read_to_string(&path)?;
    let lacking = || io::Error::other("synod.1 has no list of commands");
    let (before, rest) = page.split_once(".SH SUBCOMMANDS\n").ok_or_else(lacking)?;
    let after = rest.find(".SH ").and_then(|next| rest.get(next..)).unwrap_or_default();
    fs::write(path, [before, &list, after].concat())
}

#[cfg(all(test, feature = "full"))]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_in_one_group() {
        let program = crate::cli::command();
        let mut all: Vec<_> = program.get_subcommands().map(Command::get_name).collect();
        let mut listed: Vec<_> =
            GROUPS.iter().flat_map(|(_, all)| *all).map(|(name, _)| *name).collect();
        all.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, all);
    }
}
