//! Checks a configuration that a program has made or changed: it is written as a file, and read again.

use std::sync::Arc;

use synod_paxos::{Limits, Quorums};

use super::{ClusterConfig, ConfigError, Founders, check_name};

impl ClusterConfig {
    /// Returns the error that a file with this configuration would have.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let text = self.to_toml();
        let Err(ConfigError { line, what }) = text.parse::<ClusterConfig>() else { return Ok(()) };
        // The program knows no such file, so quote the line in place of its number.
        let setting = text.lines().nth(line - 1).filter(|setting| setting.contains(" = "));
        let what = match (setting, what.split_once(" stands in line ")) {
            (Some(setting), Some(_)) => {
                format!("{setting} is given twice: give each member its own")
            }
            (Some(setting), None) => format!("{setting}: {what}"),
            (None, _) => what,
        };
        Err(ConfigError::in_code(what))
    }

    /// Checks all but the identity. A cluster cannot change that, and may have been founded without a check.
    pub(crate) fn check_changeable(&self) -> Result<(), ConfigError> {
        let mut config = self.clone();
        let mut founders = self.founders().members.clone();
        for (place, founder) in founders.iter_mut().enumerate() {
            if check_name(&founder.name, "").is_ok() {
                continue;
            }
            let stand_in = format!("_founder-{place}");
            for member in config.members.iter_mut().filter(|member| member.name == founder.name) {
                member.name.clone_from(&stand_in);
            }
            founder.name = stand_in;
        }
        let founders = Arc::new(Founders { members: founders, quorums: Quorums::Majority });
        config.settings.founders = Some(founders);
        config.cluster = "cluster".to_owned();
        config.limits.lease = super::MAX_COUNT;
        config.limits.reply_bytes = Limits::default().reply_bytes;
        config.check()
    }

    /// Checks the members with their addresses, and no other setting.
    pub(crate) fn check_addresses(&self) -> Result<(), ConfigError> {
        let (timing, limits) = Default::default();
        ClusterConfig { quorums: Quorums::Majority, timing, limits, ..self.clone() }
            .check_changeable()
    }
}
