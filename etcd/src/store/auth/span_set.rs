//! The union of spans of keys.

use bytes::Bytes;

use crate::store::span::Span;

/// The spans are sorted, and neither overlap nor touch.
#[derive(Debug)]
pub struct SpanSet(Vec<Span>);

impl SpanSet {
    pub fn new(mut spans: Vec<Span>) -> Self {
        spans.retain(|span| !span.is_empty());
        spans.sort_by(|left, right| left.start.cmp(&right.start));
        let mut merged: Vec<Span> = Vec::new();
        for span in spans {
            match merged.last_mut() {
                Some(last) if last.end.as_ref().is_none_or(|end| span.start <= end) => {
                    if last.end.as_ref().is_some_and(|end| span.ends_after(end)) {
                        last.end = span.end;
                    }
                }
                _ => merged.push(span),
            }
        }
        SpanSet(merged)
    }

    /// Returns the span that contains the key.
    pub fn find(&self, key: &Bytes) -> Option<&Span> {
        let begun = self.0.partition_point(|span| span.start <= key);
        self.0[..begun].last().filter(|span| span.ends_after(key))
    }
}
