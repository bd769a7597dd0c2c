//! Lets an application that embeds a member (one node of the cluster) publish its own health and metrics together with
//! those of the member.
//!
//! A **finding** is a named statement about health, such as "backlog: over 10,000 jobs wait". This module only stores
//! the findings and metrics. The member reads them when it reports its status or serves its metrics.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use thiserror::Error;

use crate::status::{HealthState, RoleFinding, topic};

/// The maximum number of an application's health findings that a member reports. It reports the most severe ones.
const MAX_FINDINGS: usize = 16;

/// The maximum number of metrics that an application can register. Each set of labels counts as one metric.
const MAX_METRICS: usize = 1024;

/// The maximum length of the value of a metric's label, in bytes.
const MAX_LABEL_BYTES: usize = 256;

/// Lets an application publish its own health findings and metrics, together with those of its member.
///
/// A finding is a named statement about the application's health. It appears in the member's log, in the output and the
/// exit code of `synod status`, and on the member's web page. It also sets the metric `synod_finding`, which triggers
/// the alerts in `docs/alerts.yml`. The application's metrics are served with the member's own.
///
/// Findings and metrics are neither replicated nor saved, so they are lost when the member stops.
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

/// One time series for Prometheus: a metric's name, one set of labels, and the current value.
#[derive(Clone, Debug)]
pub struct Series {
    /// The name of the metric. For a counter, it is stored without the suffix `_total`.
    pub name: &'static str,
    pub help: &'static str,
    pub is_counter: bool,
    pub labels: Labels,
    pub metric: Metric,
}

/// A handle to a value that the member serves to Prometheus. The value starts at 0, and all clones of the handle
/// share it.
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
    /// Reports a health finding until it is [cleared](Self::clear). Replaces any earlier finding with the same name.
    ///
    /// `state` says how severe the finding is: it is the health that the cluster has because of the finding. If `state`
    /// is healthy, the finding is shown, but not logged. `words` should say what is wrong and what to do about it. The
    /// text is cut after 1,000 bytes, and anybody who can reach the member's web page can read it. A member reports
    /// only the 16 most severe findings.
    pub fn raise(&self, name: &'static str, state: HealthState, words: impl Display) {
        let finding = RoleFinding::new(topic::APPLICATION, name, state, words.to_string());
        self.lock().findings.insert(name, finding);
    }

    /// Removes the finding with this name, if there is one.
    pub fn clear(&self, name: &str) {
        self.lock().findings.remove(name);
    }

    /// Returns the gauge with this name and these labels, and creates it at the first call.
    ///
    /// The name gets no prefix, so start it with the name of your application. The member adds the labels `cluster` and
    /// `member`. An application can register at most 1,024 metrics, where each set of labels counts as one.
    pub fn gauge(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&'static str, &str)],
    ) -> Result<Metric, MetricError> {
        self.register(name, help, false, labels)
    }

    /// Returns the counter with this name and these labels, and creates it at the first call.
    ///
    /// A counter is like a [`gauge`](Self::gauge) whose value only grows. The suffix `_total` is added to its name
    /// unless the name already ends with it.
    pub fn counter(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&'static str, &str)],
    ) -> Result<Metric, MetricError> {
        self.register(name.trim_suffix("_total"), help, true, labels)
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
        // A gauge and a counter must not share a name. All series with one name are adjacent in the map and have the
        // same kind, so it is enough to check the first.
        let first = metrics.range((name, Labels::new())..).next().map(|(_, series)| series);
        if first.is_some_and(|other| other.name == name && other.is_counter != is_counter) {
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

/// Checks that a metric can be written in the OpenMetrics format, and uses no name that the member reserves. One
/// malformed line would make Prometheus drop all metrics of the member. `labels` must be sorted.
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
    if labels.iter().any(|(_, value)| value.len() > MAX_LABEL_BYTES) {
        return Err("the value of a label has at most 256 bytes");
    }
    Ok(())
}

impl Metric {
    /// Sets the value of the metric.
    pub fn set(&self, value: f64) {
        self.bits.store(value.to_bits(), Relaxed);
    }

    /// Adds `amount` to the value of the metric.
    pub fn add(&self, amount: f64) {
        let add = |bits| (f64::from_bits(bits) + amount).to_bits();
        self.bits.update(Relaxed, Relaxed, add);
    }

    /// Returns the current value of the metric.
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
        let long = "x".repeat(MAX_LABEL_BYTES + 1);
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
