//! Chooses seeds whose conditions have rarely come together so far. A seed still decides its whole run.

use std::collections::BTreeMap;

use super::Scenario;

/// One of so many seeds in a row is run.
const CANDIDATES: usize = 16;

/// The seeds of an iterator, thinned out.
#[derive(Debug)]
pub struct Steering<I> {
    seeds: I,
    /// The number of runs with each pair of [kinds](Scenario::kinds).
    runs: BTreeMap<(&'static str, &'static str), u32>,
}

impl<I> Steering<I> {
    pub fn new(seeds: I) -> Self {
        Steering { seeds, runs: BTreeMap::new() }
    }
}

impl<I: Iterator<Item = u64>> Iterator for Steering<I> {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        let candidates = self.seeds.by_ref().take(CANDIDATES).map(|seed| (seed, pairs(seed)));
        // The rarest pair decides, and then the second rarest. A sum would always prefer the largest scenario.
        let (seed, pairs) = candidates.min_by_key(|(_, pairs)| {
            let runs = pairs.iter().map(|pair| self.runs.get(pair).copied().unwrap_or_default());
            let mut runs: Vec<u32> = runs.chain([u32::MAX]).collect();
            runs.sort_unstable();
            runs
        })?;
        for pair in pairs {
            *self.runs.entry(pair).or_default() += 1;
        }
        Some(seed)
    }
}

pub(crate) fn pairs(seed: u64) -> Vec<(&'static str, &'static str)> {
    let kinds = Scenario::draw(seed).kinds();
    kinds.iter().flat_map(|one| kinds.range(*one..).map(|other| (*one, *other))).collect()
}
