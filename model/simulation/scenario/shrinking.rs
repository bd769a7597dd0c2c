//! Makes a failing run smaller.

use std::fmt;

use super::Scenario;

/// A smaller scenario, which keeps the seed, but has fewer faults, clients and commands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shrunk {
    /// The numbers of the remaining faults; `None` if all faults remain.
    pub faults: Option<Vec<usize>>,
    /// The reduced number of clients, or `None` to keep the original number.
    pub clients: Option<usize>,
    /// The reduced maximum number of commands of each client, or `None` to keep the original number.
    pub commands: Option<u64>,
    /// The reduced number of instances that were chosen before the run, or `None` to keep the original number.
    pub past: Option<u64>,
}

impl Shrunk {
    pub fn of(&self, seed: u64) -> Scenario {
        let mut scenario = Scenario::draw(seed);
        if let Some(kept) = &self.faults {
            let numbered = std::mem::take(&mut scenario.faults).into_iter().enumerate();
            let left = numbered.filter(|(number, _)| kept.contains(number));
            scenario.faults = left.map(|(_, planned)| planned).collect();
        }
        let load = &mut scenario.load;
        load.clients = self.clients.unwrap_or(load.clients);
        load.pace.commands = self.commands.unwrap_or(load.pace.commands);
        scenario.cluster.past = self.past.unwrap_or(scenario.cluster.past);
        scenario
    }

    /// Finds a small part of this seed's scenario for which `fails` returns true.
    pub fn find(seed: u64, mut fails: impl FnMut(&Scenario) -> bool) -> Self {
        let whole = Scenario::draw(seed);
        let mut best = Shrunk {
            faults: Some((0..whole.faults.len()).collect()),
            clients: Some(whole.load.clients),
            commands: Some(whole.load.pace.commands),
            past: Some(whole.cluster.past),
        };
        while let Some(smaller) =
            best.smaller().into_iter().find(|smaller| fails(&smaller.of(seed)))
        {
            best = smaller;
        }
        best
    }

    /// Returns all parts that are one step smaller than this one, smallest first.
    fn smaller(&self) -> Vec<Shrunk> {
        let faults = self.faults.clone().unwrap_or_default();
        let less = |number: Option<u64>| number.filter(|number| *number > 0);
        let mut all = Vec::new();
        if faults.len() > 1 {
            let (first, last) = faults.split_at(faults.len() / 2);
            all.extend([first, last].map(|half| self.with_faults(half.to_vec())));
        }
        for number in &faults {
            let others = faults.iter().copied().filter(|other| other != number).collect();
            all.push(self.with_faults(others));
        }
        if let Some(past) = less(self.past) {
            all.push(Shrunk { past: Some(past / 2), ..self.clone() });
        }
        if let Some(clients) = self.clients.filter(|clients| *clients > 1) {
            all.push(Shrunk { clients: Some(clients / 2), ..self.clone() });
        }
        if let Some(commands) = less(self.commands) {
            all.push(Shrunk { commands: Some(commands / 2), ..self.clone() });
        }
        all
    }

    fn with_faults(&self, faults: Vec<usize>) -> Shrunk {
        Shrunk { faults: Some(faults), ..self.clone() }
    }
}

impl fmt::Display for Shrunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(faults) = &self.faults {
            let numbers: Vec<String> = faults.iter().map(ToString::to_string).collect();
            let numbers = if numbers.is_empty() { "none".to_owned() } else { numbers.join(",") };
            write!(f, " --faults {numbers}")?;
        }
        let clients = self.clients.map(|clients| clients as u64);
        let counts = [("clients", clients), ("commands", self.commands), ("past", self.past)];
        counts.into_iter().try_for_each(|(name, count)| match count {
            Some(count) => write!(f, " --{name} {count}"),
            None => Ok(()),
        })
    }
}
