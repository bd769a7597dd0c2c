//! Writes the manual page, from the definition of the command line and the table of etcd's options.

use std::io::{self, Write};
use std::path::Path;

use clap_mangen::roff::{Roff, bold, roman};

use crate::settings::table::{Rule, TABLE};

pub fn write(command: clap::Command, folder: &Path) -> io::Result<()> {
    let mut page = Vec::new();
    clap_mangen::Man::new(command).render(&mut page)?;
    let mut more = Roff::new();
    more.control("SH", ["OTHER OPTIONS OF ETCD"]);
    more.text([roman("A value that asks for what synod-etcd does anyway is accepted.")]);
    for group in TABLE {
        let treatment = match group.rule {
            Rule::Obey | Rule::LogLevel | Rule::LogFormat | Rule::Metrics | Rule::ConfigFile => {
                continue;
            }
            Rule::DataDir => "Under node, a warning; refused if the folder has other data",
            Rule::WalDir => "A warning; refused if the folder has the data of etcd",
            Rule::InitialCluster => "A warning; the cluster of one refuses other members",
            Rule::Join => "Refused by the cluster of one, and a warning under node",
            Rule::Name | Rule::Warn => "A warning",
            Rule::Refuse => "Refused",
        };
        let flags: Vec<String> =
            group.entries.iter().map(|entry| format!("--{}", entry.name)).collect();
        more.control("TP", []);
        more.text([bold(flags.join(", "))]);
        more.text([roman(format!("{treatment}: {}.", group.reason.replace('`', "")))]);
    }
    more.control("SH", ["SEE ALSO"]);
    more.text([roman("synod(1), synod-node(1), and /usr/share/doc/synod/docs/etcd.md")]);
    page.write_all(more.to_roff().as_bytes())?;
    std::fs::create_dir_all(folder)?;
    std::fs::write(folder.join("synod-etcd.1"), page)
}
