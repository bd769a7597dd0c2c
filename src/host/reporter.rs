//! Takes an application's own findings and metrics, for its member to publish.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use thiserror::Error;

use crate::status::{HealthState, RoleFinding, topic};

/// The number of an application's findings that a member reports. The worst ones come first.
const MAX_FINDINGS: usize = 16;

/// The number of an application's metrics. Each set of labels counts as one.
const MAX_METRICS: usize = 1024;

/// The length of a label's value, in bytes.
const MAX_LABEL: usize = 256;

/// Lets an application report its own health, beside that of its member.
///
/// A finding goes to the member's log, to `synod status` and its exit code, to the member's page, and to the metric
/// `synod_finding`, on which the alerts of `docs/alerts.yml` fire. Metrics are served with those of the member. Both
/// belong to one run of one member: nothing here is replicated or saved.
///
/// ```
/// use synod::{HealthState, Member, MetricError};
///
/// fn report_backlog(member: &Member, jobs: u32) -> Result<(), MetricError> {
///     let reporter = member.reporter();
///     reporter.gauge("queue_jobs", "Jobs that wait", &[("queue", "mail")])?.set(jobs.into());
///     if jobs > 10_000 {
///         reporter.raise("backlog", HealthState::Degraded, "over 10,000 jobs wait: start more workers");
///     } else {
///         reporter.clear("backlog");
///     }
///     Ok(())
/// }
/// ```
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Reporter {
    reported: Arc<Mutex<Reported>>,
}

#[derive(Debug, Default)]
struct Reported {
    findings: BTreeMap<&'static str, RoleFinding>,
    metrics: BTreeMap<(&'static str, Labels), Series>,
}

type Labels = Vec<(&'static str, String)>;

/// A metric with one set of labels.
#[derive(Clone, Debug)]
pub struct Series {
    /// A counter's name lacks its suffix `_total`.
    pub name: &'static str,
    pub help: &'static str,
    pub is_counter: bool,
    pub labels: Labels,
    pub metric: Metric,
}

/// A number that a member serves to Prometheus. It begins at 0, and its clones share it.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Metric {
    bits: Arc<AtomicU64>,
}

/// The reason why a [`Reporter`] refuses a metric.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("the metric {name} cannot be served: {why}")]
#[non_exhaustive]
pub struct MetricError {
    name: &'static str,
    why: &'static str,
}

impl Reporter {
    /// Reports a finding until it is [cleared](Self::clear). It replaces an earlier one of this name.
    ///
    /// `state` is the state that the cluster has because of it. A healthy finding is only shown, and is not logged.
    /// `words` should say what is wrong and what to do, and are cut after 1,000 bytes. Whoever reaches the member's page
    /// can read them. A member reports its 16 worst findings.
    pub fn raise(&self, name: &'static str, state: HealthState, words: impl Display) {
        let finding = RoleFinding::new(topic::APPLICATION, name, state, words.to_string());
        self.lock().findings.insert(name, finding);
    }

    /// Ends the finding of this name, if there is one.
    pub fn clear(&self, name: &str) {
        self.lock().findings.remove(name);
    }

    /// Returns the gauge with this name and these labels, and creates it at the first call.
    ///
    /// The name is served as it is, so begin it with that of your application. The member adds the labels `cluster` and
    /// `member`. It serves at most 1,024 of an application's metrics, where each set of labels counts as one.
    pub fn gauge(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&'static str, &str)],
    ) -> Result<Metric, MetricError> {
        self.register(name, help, false, labels)
    }

    /// Like [`gauge`](Self::gauge), for a number that only grows. Its name gets the suffix `_total` if it lacks it.
    pub fn counter(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&'static str, &str)],
    ) -> Result<Metric, MetricError> {
        self.register(name.strip_suffix("_total").unwrap_or(name), help, true, labels)
    }

    fn register(
        &self,
        name: &'static str,
        help: &'static str,
        is_counter: bool,
        labels: &[(&'static str, &str)],
    ) -> Result<Metric, MetricError> {
        let refuse = |why| MetricError { name, why };
        let mut labels: Labels =
            labels.iter().map(|(label, value)| (*label, (*value).to_owned())).collect();
        labels.sort();
        check_syntax(name, help, &labels).map_err(refuse)?;

        let metrics = &mut self.lock().metrics;
        let key = (name, labels.clone());
        let sibling = metrics.range((name, Labels::new())..).next().map(|(_, series)| series);
        if sibling.is_some_and(|other| other.name == name && other.is_counter != is_counter) {
            return Err(refuse("a gauge and a counter cannot share a name"));
        }
        if metrics.len() >= MAX_METRICS && !metrics.contains_key(&key) {
            return Err(refuse("an application has at most 1,024 metrics"));
        }
        let new = Series { name, help, is_counter, labels, metric: Metric::default() };
        Ok(metrics.entry(key).or_insert(new).metric.clone())
    }

    pub(crate) fn findings(&self) -> Vec<RoleFinding> {
        let mut findings: Vec<RoleFinding> = self.lock().findings.values().cloned().collect();
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.state));
        findings.truncate(MAX_FINDINGS);
        findings
    }

    pub(crate) fn series(&self) -> Vec<Series> {
        self.lock().metrics.values().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, Reported> {
        self.reported.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Refuses what OpenMetrics cannot express: one bad line makes Prometheus drop all metrics of the member. The labels
/// must be sorted.
fn check_syntax(name: &str, help: &str, labels: &Labels) -> Result<(), &'static str> {
    let is_identifier = |text: &str| {
        text.starts_with(|first: char| first.is_ascii_alphabetic())
            && text.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
    };
    if !is_identifier(name) || !labels.iter().all(|(label, _)| is_identifier(label)) {
        return Err(
            "names of metrics and labels begin with a letter, and have only letters, digits and _",
        );
    }
    if name.starts_with("synod_") {
        return Err("names that begin with synod_ are the member's");
    }
    if name.ends_with("_total") {
        return Err("only the name of a counter ends with _total, once");
    }
    if help.contains(['\n', '\\', '"']) {
        return Err("its help must be one line, without quotation marks or backslashes");
    }
    if labels.iter().any(|(label, _)| matches!(*label, "cluster" | "member")) {
        return Err("the labels cluster and member are the member's");
    }
    if !labels.is_sorted_by(|(one, _), (next, _)| one < next) {
        return Err("it has a label twice");
    }
    if labels.iter().any(|(_, value)| value.len() > MAX_LABEL) {
        return Err("the value of a label has at most 256 bytes");
    }
    Ok(())
}

impl Metric {
    /// Replaces the number.
    pub fn set(&self, value: f64) {
        self.bits.store(value.to_bits(), Relaxed);
    }

    /// Adds to the number.
    pub fn add(&self, amount: f64) {
        let add = |bits| Some((f64::from_bits(bits) + amount).to_bits());
        let _ = self.bits.fetch_update(Relaxed, Relaxed, add);
    }

    /// Returns the number.
    pub fn get(&self) -> f64 {
        f64::from_bits(self.bits.load(Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_findings_are_reported_in_one_bounded_line_each() {
        let reporter = Reporter::default();
        for number in 0..20 {
            reporter.raise(format!("note {number}").leak(), HealthState::Healthy, "fine");
        }
        reporter.raise("worst", HealthState::Down, format!("a\n\u{1b}[2Jb{}", "é".repeat(1000)));
        let findings = reporter.findings();
        assert_eq!((findings.len(), &*findings[0].name), (MAX_FINDINGS, "worst"));
        assert!(findings[0].words.starts_with("a  [2Jb") && findings[0].words.len() <= 1000);
        reporter.clear("worst");
        assert!(reporter.findings().iter().all(|finding| finding.state == HealthState::Healthy));
    }

    #[test]
    fn a_metric_is_shared_by_name_and_labels() {
        let reporter = Reporter::default();
        reporter.counter("jobs_total", "", &[("a", "1"), ("b", "2")]).unwrap().add(2.0);
        let same = reporter.counter("jobs", "", &[("b", "2"), ("a", "1")]).unwrap();
        same.add(0.5);
        assert_eq!(same.get(), 2.5);
        assert_eq!(reporter.counter("jobs", "", &[("a", "2")]).unwrap().get(), 0.0);
    }

    #[test]
    fn a_metric_that_would_spoil_the_others_is_refused() {
        let reporter = Reporter::default();
        reporter.counter("jobs", "", &[("queue", "mail")]).unwrap();
        let long = "x".repeat(MAX_LABEL + 1);
        for (name, help, labels, why) in [
            ("two words", "", &[][..], "only letters"),
            ("depth", "", &[("1st", "")], "begin with a letter"),
            ("synod_primary", "", &[], "the member's"),
            ("jobs_total", "", &[], "_total"),
            ("depth", "two\nlines", &[], "one line"),
            ("depth", "", &[("member", "n1")], "the member's"),
            ("depth", "", &[("a", "1"), ("a", "2")], "twice"),
            ("depth", "", &[("a", &long)], "256 bytes"),
            ("jobs", "", &[], "share a name"),
        ] {
            let error = reporter.gauge(name, help, labels).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
        let register = |number: usize| reporter.gauge("depth", "", &[("n", &number.to_string())]);
        assert_eq!((0..2000).filter(|number| register(*number).is_ok()).count(), MAX_METRICS - 1);
        assert!(register(0).is_ok(), "a metric that exists is still found");
    }
}
