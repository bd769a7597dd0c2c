//! Writes the manual page, from the definition of the command line and the table of etcd's options.

use std::io::{self, Write};
use std::path::Path;

use clap_mangen::roff::{Roff, bold, roman};

use crate::settings::table::{Rule, TABLE};

/// Lists the flags that are only warned of, for the help.
pub fn idle_flags() -> String {
    let groups = TABLE.iter().filter(|group| matches!(group.rule, Rule::Warn | Rule::WalDir));
    let mut lines = vec![String::new()];
    for entry in groups.flat_map(|group| group.entries) {
        match lines.last_mut() {
            Some(line) if line.len() + entry.name.len() < 115 => {
                *line += &format!(" --{}", entry.name)
            }
            _ => lines.push(format!(" --{}", entry.name)),
        }
    }
    format!("These options of etcd have no effect, and a warning says why:\n {}", lines.join("\n "))
}

pub fn write(command: clap::Command, folder: &Path) -> io::Result<()> {
    let mut page = Vec::new();
    clap_mangen::Man::new(command).render(&mut page)?;
    let mut more = Roff::new();
    more.control("SH", ["OTHER OPTIONS OF ETCD"]);
    more.text([roman("A value that asks for what synod-etcd does anyway is accepted.")]);
    for group in TABLE {
        let treatment = match group.rule {
            Rule::Obey
            | Rule::LogLevel
            | Rule::LogFormat
            | Rule::LogOutputs
            | Rule::Metrics
            | Rule::ConfigFile => {
                continue;
            }
            Rule::Peer | Rule::Name | Rule::InitialCluster | Rule::ClusterState => {
                "Under node, a warning"
            }
            Rule::DataDir => "Under node, a warning; refused if the folder has other data",
            Rule::WalDir => "A warning; refused if the folder has the data of etcd",
            Rule::Discovery => "Refused; under node, a warning",
            Rule::Force => "Under node, refused",
            Rule::Warn => "A warning",
            Rule::Refuse => "Refused",
        };
        let flags: Vec<String> =
            group.entries.iter().map(|entry| format!("--{}", entry.name)).collect();
        more.control("TP", []);
        more.text([bold(flags.join(", "))]);
        more.text([roman(format!("{treatment}: {}.", group.reason.replace('`', "")))]);
    }
    more.control("SH", ["SEE ALSO"]);
    more.text([roman("synod(1), synod-node(1), and /usr/share/doc/synod/docs/etcd/README.md")]);
    page.write_all(more.to_roff().as_bytes())?;
    std::fs::create_dir_all(folder)?;
    std::fs::write(folder.join("synod-etcd.1"), page)
}
