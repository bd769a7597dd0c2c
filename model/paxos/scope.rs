//! Creates the Markdown page about the scope of the checks. The page lists the checked systems with their bounds, and
//! the systems that were not checked.
//!
//! **Architecture invariant: `model/SCOPE.md` is generated from the systems and their measured results.**

use std::collections::BTreeMap;
use std::fmt::Write;

use synod_base::text::grouped;
use synod_paxos::Timer;

use super::system::{Bounds, LeftOut, System};
use super::systems::{LARGEST, systems};

#[derive(Clone, Debug, PartialEq)]
pub struct Measured {
    pub system: String,
    pub backend: String,
    /// The number of states, or `None` if the check did not visit all states.
    pub states: Option<u128>,
    pub seconds: f64,
    pub peak_bytes: Option<u64>,
    /// The smallest number of judgements that any property of kind `Always` made, or `None` if no such property was
    /// judged.
    pub least_judged: Option<u64>,
    /// The verdict of the check, in words. The verdict is an error if the check did not show everything that it should
    /// show. If the verdict is an error, the reason follows after a colon.
    pub outcome: Result<String, String>,
}

impl Bounds {
    pub fn leaves_out(&self) -> Vec<&'static str> {
        let everybody = |asks: &[u8]| asks.len() == usize::from(self.acceptors);
        let fires = |timer| self.leaders.iter().any(|leader| leader.timers.contains(&timer));
        let out = [
            (!self.leaders.iter().all(|leader| everybody(leader.asks)), "acceptors not asked"),
            (!fires(Timer::Heartbeat), "heartbeats"),
            (!fires(Timer::Handover), "handovers"),
            (!fires(Timer::Resend), "resending"),
            (!self.leaders.iter().any(|leader| leader.joins), "runs"),
            (self.page == usize::MAX, "pages"),
            (self.crashes.total == 0, "crashes"),
            (self.clients.is_empty(), "clients"),
        ];
        out.into_iter().filter(|(left_out, _)| *left_out).map(|(_, what)| what).collect()
    }
}

const HEADING: &str = "\
| system | what it shows | bounds | reductions | leaves out | states | outcome | least judged | back end | seconds | MB |
| --- | --- | --- | --- | --- | ---: | --- | ---: | --- | ---: | ---: |
";

/// Creates the whole page. The page makes no claim about a system without a measurement. If any system has no
/// measurement, the page also makes no claim about all systems together.
pub fn page(measured: &[Measured]) -> String {
    let each: Vec<(&System, Option<&Measured>)> = systems()
        .map(|system| (system, measured.iter().find(|one| one.system == system.name)))
        .collect();
    let mut page = format!(
        "# What was checked\n\n\
         Written by `synod check --all --table`; a test holds it to the systems. {} Time and \
         memory are of one run on two shared cores.\n\n\
         Everywhere the network loses, delays, reorders and repeats without bound. Nothing is \
         claimed beyond the bounds. A system without reductions has the settings of a running member.\n\n{}{HEADING}",
        claim(&each),
        missing(&each)
    );
    for (system, one) in &each {
        let _ = writeln!(page, "{}{}", row(system), columns(*one));
    }
    page + &left_out() + &largest()
}

/// The systems that `--all` leaves out. Their numbers of states are those that a check must find.
fn largest() -> String {
    let mut list = "\n## The largest systems\n\n\
        These take minutes and gigabytes, so they are not part of the run above. `synod check NAME` checks one, and \
        passes only if it finds this number of states. [figures.md](../docs/figures.md#checks) has time and memory.\n\n\
        | system | what it shows | bounds | reductions | leaves out | states |\n| --- | --- | --- | --- | --- | ---: |\n"
        .to_owned();
    for system in &LARGEST {
        let _ = writeln!(list, "{} {} |", row(system), grouped(system.states));
    }
    list
}

fn claim(each: &[(&System, Option<&Measured>)]) -> String {
    let shown = each.iter().filter_map(|(_, one)| one.filter(|one| one.outcome.is_ok()));
    let states: Vec<u128> = shown.filter_map(|one| one.states).collect();
    if states.len() == each.len() {
        return format!(
            "Every reachable state of each system was visited, {} in all, and every property holds \
             in it, but for those left out below the table.",
            grouped(states.iter().sum::<u128>())
        );
    }
    format!(
        "**Incomplete: {} of {} systems were checked, and hold.** The others are listed here, and \
         nothing is claimed of them.",
        states.len(),
        each.len()
    )
}

fn missing(each: &[(&System, Option<&Measured>)]) -> String {
    let mut list = String::new();
    for (system, one) in each {
        let why = match one.map(|one| &one.outcome) {
            Some(Ok(_)) => continue,
            Some(Err(why)) => why,
            None => NOT_CHECKED,
        };
        let _ = writeln!(list, "- `{}`: {}", system.name, in_one_line(why));
    }
    if list.is_empty() { list } else { list + "\n" }
}

const NOT_CHECKED: &str = "not checked";

/// The columns of a table row that do not depend on a measurement.
pub fn row(system: &System) -> String {
    let System { name, about, bounds, .. } = system;
    let off: Vec<&str> = bounds.reductions.names().collect();
    let reductions =
        if off.is_empty() { "**none**".to_owned() } else { format!("without {}", off.join(", ")) };
    format!("| `{name}` | {about} | {bounds} | {reductions} | {} |", bounds.leaves_out().join(", "))
}

/// The columns of a table row that come from a measurement.
fn columns(one: Option<&Measured>) -> String {
    let none = || "-".to_owned();
    let Some(one) = one else { return format!(" - | {NOT_CHECKED} | - | - | - | - |") };
    let (Ok(outcome) | Err(outcome)) = &one.outcome;
    let verdict = outcome.split(':').next().unwrap_or_default();
    format!(
        " {} | {} | {} | {} | {:.1} | {} |",
        one.states.map_or_else(none, grouped),
        in_one_line(verdict),
        one.least_judged.map_or_else(none, grouped),
        one.backend,
        one.seconds,
        one.peak_bytes.map_or_else(none, |bytes| (bytes / 1_000_000).to_string())
    )
}

/// Converts a text to a single line that fits into a cell of the table. The text may be the output of a process that
/// failed.
fn in_one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|")
}

fn left_out() -> String {
    let mut all: BTreeMap<(&str, &str), Vec<String>> = BTreeMap::new();
    for system in systems() {
        for LeftOut { property, why } in system.left_out {
            all.entry((property, why)).or_default().push(format!("`{}`", system.name));
        }
    }
    let mut list = "\n\
        *Least judged*: each property that holds always had so much to judge at least: states, or on \
        diagrams different sets of facts that states show. A check fails if one had nothing to judge, \
        but for these:\n\n\
        | property | left out by | because |\n| --- | --- | --- |\n"
        .to_owned();
    for ((property, why), systems) in all {
        let _ = writeln!(list, "| {property} | {} | {why} |", systems.join(", "));
    }
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLAIM: &str = "Every reachable state of each system was visited";

    fn all_hold() -> Vec<Measured> {
        let measured = |system: &System| Measured {
            system: system.name.to_owned(),
            backend: "explicit".to_owned(),
            states: Some(2),
            seconds: 0.1,
            peak_bytes: None,
            least_judged: Some(1),
            outcome: Ok("all hold".to_owned()),
        };
        systems().map(measured).collect()
    }

    #[test]
    fn what_is_claimed_is_what_was_found() {
        let all = page(&all_hold());
        let states = format!("{CLAIM}, {} in all,", 2 * systems().count());
        assert!(all.contains(&states) && !all.contains("Incomplete"), "{all}");
    }

    /// If any system is not fully checked, the page must say so at its top and in the system's row.
    #[test]
    fn nothing_is_claimed_that_was_not_found() {
        let measured = all_hold();
        let (first, others) = measured.split_first().unwrap();
        let unfinished = "not finished: a pipe | and\nanother line".to_owned();
        let fails = "1 of 2 FAIL: 'this one' FAILS".to_owned();
        let lesser = [
            (vec![], NOT_CHECKED, NOT_CHECKED, "-"),
            (
                vec![Measured { outcome: Err(fails.clone()), ..first.clone() }],
                &fails,
                "1 of 2 FAIL",
                "2",
            ),
            (
                vec![Measured { states: None, outcome: Err(unfinished), ..first.clone() }],
                "not finished: a pipe \\| and another line",
                "not finished",
                "-",
            ),
        ];
        for (lesser, why, verdict, states) in lesser {
            let page = page(&[&lesser[..], others].concat());
            assert!(!page.contains(CLAIM) && !page.contains("in all, and"), "{page}");
            let head = format!("**Incomplete: {} of {} systems", others.len(), measured.len());
            assert!(page.contains(&head), "{page}");
            assert!(page.contains(&format!("- `{}`: {why}\n", first.system)), "{page}");
            let row = page.lines().find(|line| line.starts_with(&format!("| `{}`", first.system)));
            assert!(row.unwrap().contains(&format!(" | {states} | {verdict} | ")), "{row:?}");
        }
    }

    /// A system does not count as fully checked if some states were not visited, even if the check found no violation.
    #[test]
    fn a_system_without_its_states_does_not_count() {
        let mut measured = all_hold();
        measured[0].states = None;
        assert!(!page(&measured).contains(CLAIM));
    }
}
