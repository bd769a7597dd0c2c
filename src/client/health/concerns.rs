//! The findings about what leaders report of their states and their clocks.

use super::{Finding, State, Survey, finding, lasted};
use crate::status::{ClockConcerns, differs_in_words, offset_in_words};

impl Survey<'_> {
    pub(super) fn states(&self) -> Vec<Finding> {
        let differing = self.noticed().filter_map(|(asked, noticed)| {
            Some(differs_in_words(&asked.member, noticed.concerns.differs?))
        });
        differing.flat_map(|words| finding("state", State::Inconsistent, words)).collect()
    }

    /// The primary's view counts, because it compares its clock with all others, and its time goes into the log.
    pub(super) fn clocks(&self) -> Vec<Finding> {
        let mut all = Vec::new();
        for (asked, noticed) in self.noticed() {
            let (name, ClockConcerns { offsets, step, time_ahead }) =
                (&asked.member, &noticed.concerns.clocks);
            if let Some((by, seconds)) = *step {
                let (ago, by) = (lasted(seconds), offset_in_words(by));
                let words = format!("the clock of {name} stepped {ago} ago, to {by} where it was");
                all.extend(finding("clock", State::Healthy, words));
            }
            if !self.leaders().any(|(it, leader)| it == asked && leader.stance == "primary") {
                continue;
            }
            for (other, by) in offsets {
                let (other, by) = (self.names.party(*other), offset_in_words(*by));
                let words = format!(
                    "the clock of {other} is {by} that of {name}: see whether both machines run NTP"
                );
                all.extend(finding("clock", State::Degraded, words));
            }
            if let Some(by) = time_ahead.map(offset_in_words) {
                let words = format!(
                    "the cluster's time is {by} the clock of {name}, so that durations stay as they are"
                );
                all.extend(finding("clock", State::Healthy, words));
            }
        }
        all
    }
}
