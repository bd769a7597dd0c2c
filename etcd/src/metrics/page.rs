//! Writes metrics in Prometheus' text format 0.0.4, as etcd does.
//!
//! The crate behind synod's own page writes only OpenMetrics. That format cannot hold etcd's counters without `_total`,
//! and not all programs that scrape etcd read it.

use std::fmt::Write;

pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

pub type Labels<'a> = [(&'a str, &'a str)];

#[derive(Default)]
pub struct Page {
    text: String,
}

#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Gauge,
    Counter,
    Histogram,
}

/// The part of a page with the samples of one name.
pub struct Family<'a> {
    name: &'a str,
    text: &'a mut String,
}

#[derive(Clone, Debug)]
pub struct Histogram {
    /// The upper bound of each bucket, with the observations above the bound before. The last bound is infinite.
    pub buckets: Vec<(f64, u64)>,
    pub sum: f64,
}

impl Histogram {
    /// `bounds` are in ascending order, and finite.
    pub fn new(bounds: impl IntoIterator<Item = f64>) -> Self {
        let bounds = bounds.into_iter().chain([f64::INFINITY]);
        Histogram { buckets: bounds.map(|bound| (bound, 0)).collect(), sum: 0.0 }
    }

    pub fn observe(&mut self, value: f64) {
        if let Some((_, count)) = self.buckets.iter_mut().find(|(bound, _)| value <= *bound) {
            *count += 1;
            self.sum += value;
        }
    }
}

impl Page {
    /// Begins the samples of a name. `help` has one line, and no backslash.
    pub fn family<'a>(&'a mut self, name: &'a str, kind: Kind, help: &str) -> Family<'a> {
        let kind = match kind {
            Kind::Gauge => "gauge",
            Kind::Counter => "counter",
            Kind::Histogram => "histogram",
        };
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        Family { name, text: &mut self.text }
    }

    pub fn gauge(&mut self, name: &str, help: &str, value: impl Into<f64>) {
        self.family(name, Kind::Gauge, help).sample(&[], value.into());
    }

    pub fn counter(&mut self, name: &str, help: &str, value: f64) {
        self.family(name, Kind::Counter, help).sample(&[], value);
    }

    pub fn into_text(self) -> String {
        self.text
    }
}

impl Family<'_> {
    pub fn sample(&mut self, labels: &Labels<'_>, value: f64) {
        self.line("", labels, value);
    }

    pub fn histogram(&mut self, labels: &Labels<'_>, histogram: &Histogram) {
        let mut total = 0;
        for (bound, count) in &histogram.buckets {
            total += count;
            let bound = if bound.is_finite() { bound.to_string() } else { "+Inf".to_owned() };
            self.line("_bucket", &[labels, &[("le", &bound)]].concat(), total as f64);
        }
        self.line("_sum", labels, histogram.sum);
        self.line("_count", labels, total as f64);
    }

    fn line(&mut self, suffix: &str, labels: &Labels<'_>, value: f64) {
        self.text.push_str(self.name);
        self.text.push_str(suffix);
        for (index, (name, value)) in labels.iter().enumerate() {
            self.text.push(if index == 0 { '{' } else { ',' });
            self.text.push_str(name);
            self.text.push_str("=\"");
            for letter in value.chars() {
                match letter {
                    '\\' | '"' => self.text.extend(['\\', letter]),
                    '\n' => self.text.push_str("\\n"),
                    _ => self.text.push(letter),
                }
            }
            self.text.push('"');
        }
        if !labels.is_empty() {
            self.text.push('}');
        }
        let _ = writeln!(self.text, " {value}");
    }
}
