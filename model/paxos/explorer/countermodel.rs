//! Tells a countermodel of the prover as a story.

use synod_checker::story::{Cell, Frame, Held, Picture, Story, Verdict};
use synod_proofs::countermodel::{Countermodel, Explanation};
use synod_proofs::logic::{Element, Relation, Structure, Valuation};
use synod_proofs::obligation::Obligation;
use synod_proofs::spec::vocabulary::{
    BALLOT, LEFT, MEMBER2, N, NODE, PROMISED, QUORUM2, VALUE, VOTED,
};
use synod_proofs::spec::{Named, Specification};

/// A countermodel, with its specification and its explanation.
struct Told<'s> {
    specification: &'s Specification,
    countermodel: &'s Countermodel,
    explanation: Explanation<'s>,
}

/// Creates the story of a countermodel for a proof obligation of this specification. The story of a countermodel
/// has only one step: the invariant holds before this step, the step performs the action, and some properties are
/// violated after the step.
pub fn story(
    specification: &Specification,
    obligation: &Obligation,
    countermodel: &Countermodel,
) -> Story {
    let explanation = Explanation::new(specification, obligation, countermodel);
    let told = Told { specification, countermodel, explanation };
    let before = &countermodel.structure;
    let mut frames = vec![told.frame("A state", before, &Structure::new([]))];
    if let Some(action) = told.explanation.action() {
        let after = action.perform(before, &countermodel.values);
        let parameter = |(var, _): &&(_, Element)| action.parameters.contains(var);
        let parameters: Valuation = countermodel.values.iter().filter(parameter).copied().collect();
        let values = told.explanation.values(&parameters);
        let event = format!("{} ({}), where {values}", action.words, action.name);
        let actor = parameters.iter().find(|(var, _)| *var == N);
        let actor = actor.map(|(_, node)| usize::from(*node));
        frames.push(Frame { actor, ..told.frame(&event, &after, before) });
    }
    Story {
        system: obligation.to_string(),
        about: "a smallest state that the proof cannot rule out, and one action in it".to_owned(),
        legend: format!("There are {}", told.explanation.things()),
        actors: told.nodes().map(|node| told.explanation.name(NODE, node)).collect(),
        properties: told.judged().map(held).collect(),
        frames,
        ..Story::default()
    }
}

fn held(named: &Named) -> Held {
    Held { name: named.name, kind: "always", proved: false }
}

impl Told<'_> {
    fn nodes(&self) -> impl Iterator<Item = Element> {
        self.countermodel.structure.elements(NODE)
    }

    /// Returns all conjuncts of the invariant, and the safety properties that follow from them.
    fn judged(&self) -> impl Iterator<Item = &Named> {
        self.specification.invariant.iter().chain(&self.specification.safety)
    }

    fn frame(&self, event: &str, now: &Structure, before: &Structure) -> Frame {
        let only = |one: &Structure, other: &Structure| -> Vec<String> {
            let of = |relation: &&'static Relation| {
                let tuples = one.tuples(relation).filter(|tuple| !other.has(relation, tuple));
                tuples.map(|tuple| self.in_words(relation, tuple)).collect::<Vec<_>>()
            };
            self.specification.state.iter().flat_map(of).collect()
        };
        let gone = only(before, now).into_iter().map(|words| format!("no longer: {words}"));
        Frame {
            event: event.to_owned(),
            saved: only(now, before).into_iter().chain(gone).collect(),
            actors: self.nodes().map(|node| self.acceptor(now, node)).collect(),
            chosen: self.chosen(now),
            verdicts: self.judged().map(|named| self.verdict(now, named)).collect(),
            ..Frame::default()
        }
    }

    fn verdict(&self, now: &Structure, named: &Named) -> Verdict {
        let values = &self.countermodel.values;
        match now.refutation(&named.formula, values) {
            None => Verdict::Holds,
            Some(found) => {
                let found = self.explanation.values(found.get(values.len()..).unwrap_or_default());
                Verdict::Violated(format!(
                    "it should be that {}, but not so for {found}",
                    named.words
                ))
            }
        }
    }

    fn in_words(&self, relation: &Relation, tuple: &[Element]) -> String {
        let sorts = relation.sorts.iter().zip(tuple);
        let names: Vec<String> =
            sorts.map(|(sort, it)| self.explanation.name(*sort, *it)).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        match (relation.name, &names[..]) {
            ("submitted", [v]) => format!("{v} was asked for"),
            ("proposed", [b, i, v]) => format!("{v} is proposed at {i} under {b}"),
            ("promised", [n, b]) => format!("{n} has promised {b}"),
            ("left", [n, x]) => format!("{n} has promised not to vote under {x}"),
            ("reported", [n, b, i, x, v]) => {
                format!("{n} tells {b} of its vote for {v} at {i} under {x}")
            }
            ("abstained", [n, b, i, x]) => {
                format!("{n} tells {b} that it has no vote at {i} under {x}")
            }
            ("voted", [n, b, i, v]) => format!("{n} votes for {v} at {i} under {b}"),
            ("learned", [i, v]) => format!("a leader learns that {v} is chosen at {i}"),
            _ => format!("{}({})", relation.name, names.join(", ")),
        }
    }

    fn cell(&self, [ballot, instance, value]: [Element; 3], voters: String) -> Cell {
        Cell {
            instance: u64::from(instance) + 1,
            ballot: Some(self.explanation.name(BALLOT, ballot)),
            decree: self.explanation.name(VALUE, value),
            voters,
        }
    }

    fn acceptor(&self, now: &Structure, node: Element) -> Picture {
        let of = |relation| now.tuples(relation).filter(move |it| it.first() == Some(&node));
        let ballots = |relation| {
            let names = of(relation).filter_map(|it| it.get(1));
            let mut names: Vec<String> = names.map(|b| self.explanation.name(BALLOT, *b)).collect();
            names.sort();
            names
        };
        let left = ballots(&LEFT).pop().map(|left| format!("more than {left}"));
        let promised = ballots(&PROMISED).pop().or(left).unwrap_or_else(|| "nothing".to_owned());
        let votes = of(&VOTED).filter_map(|it| match *it {
            [_, b, i, v] => Some(self.cell([b, i, v], String::new())),
            _ => None,
        });
        Picture::Acceptor { up: true, promised, votes: votes.collect(), trimmed: 0 }
    }

    fn chosen(&self, now: &Structure) -> Vec<Cell> {
        let mut chosen = Vec::new();
        for quorum in now.elements(QUORUM2) {
            let members: Vec<Element> =
                now.elements(NODE).filter(|node| now.has(&MEMBER2, &[*node, quorum])).collect();
            let names = members.iter().map(|node| self.explanation.name(NODE, *node));
            let names = names.collect::<Vec<_>>().join(", ");
            for vote in now.tuples(&VOTED).filter(|it| it.first() == members.first()) {
                let [_, b, i, v] = *vote else { continue };
                if members.iter().all(|node| now.has(&VOTED, &[*node, b, i, v])) {
                    chosen.push(self.cell([b, i, v], names.clone()));
                }
            }
        }
        chosen
    }
}
