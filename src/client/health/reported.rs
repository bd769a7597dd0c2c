//! The findings that roles and their applications report by themselves.

use super::{Finding, Survey};
use crate::status::{RoleFinding, topic};

impl Survey<'_> {
    /// Lists what the roles report. A finding that several of them share is listed once, with all their names.
    pub(super) fn reported(&self) -> Vec<Finding> {
        let mut shared: Vec<(&RoleFinding, Vec<String>)> = Vec::new();
        for (role, noticed) in self.noticed() {
            for finding in noticed.findings.iter().filter(|finding| self.is_news(finding)) {
                let name = if finding.about == topic::APPLICATION {
                    role.member.clone()
                } else {
                    format!("{}/{}", role.member, role.part.name())
                };
                match shared.iter_mut().find(|(other, _)| *other == finding) {
                    Some((_, names)) => names.push(name),
                    None => shared.push((finding, vec![name])),
                }
            }
        }
        let listed = shared.into_iter().map(|(finding, names)| Finding {
            about: topic::known(&finding.about),
            state: finding.state,
            words: format!("{}: {}", names.join(", "), finding.words),
        });
        listed.collect()
    }

    /// False for what the survey finds by itself.
    fn is_news(&self, finding: &RoleFinding) -> bool {
        match &*finding.about {
            topic::STORE | topic::WAITS => false,
            topic::PRIMARY => self.leaders().any(|(_, leader)| leader.stance == "primary"),
            _ => true,
        }
    }
}
