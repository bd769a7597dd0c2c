//! The exercises of `synod explore`, as tests. At first, all exercises are open. `cargo run --example lessons` lists
//! them, and `cargo test --example lessons` fails for each open exercise.
//!
//! Solve an exercise on the page of `synod explore`. The page then shows your run, which you put into `RUNS`. The run
//! may have any length.

use serde::Deserialize;
use synod::check::{Violation, replay_run};

/// Your runs, with the numbers of their exercises.
const RUNS: [(usize, &str); 8] = [
    (1, "your run"),
    (2, "your run"),
    (3, "your run"),
    (4, "your run"),
    (5, "your run"),
    (6, "your run"),
    (7, "your run"),
    (8, "your run"),
];

/// The exercise of a lesson.
#[derive(Deserialize)]
struct Exercise {
    title: String,
    exercise: String,
    system: String,
    fault: String,
    /// The run must reach this property, or violate it if there is a fault.
    property: String,
}

impl Exercise {
    fn of(number: usize) -> Self {
        let all = include_str!("../model/checker/page/lessons.json");
        let all: serde_json::Value = serde_json::from_str(all).expect("the lessons are JSON");
        Self::deserialize(&all["lessons"][number]).expect("the lesson has an exercise")
    }

    fn is_solved_by(&self, run: &str) -> bool {
        let Exercise { system, fault, property, .. } = self;
        if fault.is_empty() {
            let end = replay_run(system, None, run);
            return end.is_ok_and(|end| end.reached.contains(&property.as_str()));
        }
        let all = Violation::all(system, Some(fault), run);
        all.is_ok_and(|all| all.iter().any(|violation| violation.property == property))
    }
}

fn main() {
    for (number, run) in RUNS {
        let it = Exercise::of(number);
        let state = if it.is_solved_by(run) { "done" } else { "not yet" };
        println!("{number}. {}: {} ({state})", it.title, it.exercise);
    }
}

#[cfg(test)]
mod tests {
    fn is_done(lesson: usize) {
        let (number, run) = super::RUNS[lesson - 1];
        let it = super::Exercise::of(number);
        assert!(it.is_solved_by(run), "not yet: {}", it.exercise);
    }

    macro_rules! lessons {
        ($($name:ident: $lesson:literal;)*) => { $(#[test] fn $name() { is_done($lesson); })* };
    }

    lessons! {
        lesson_1: 1; lesson_2: 2; lesson_3: 3; lesson_4: 4;
        lesson_5: 5; lesson_6: 6; lesson_7: 7; lesson_8: 8;
    }
}
