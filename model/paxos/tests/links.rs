//! Links to the explorer stay valid.

use synod_systems::explorer::Place;
use synod_systems::explorer::position::Position;

/// The links cover each system of their release, and each form of message that random walks have met in them.
#[test]
fn links_of_each_release_play_whole() {
    let lines = include_str!("links.txt").lines().skip(1);
    let mut broken = Vec::new();
    for line in lines.clone() {
        let [release, system, fault, run] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let fault = fault.trim_start_matches('-').into();
        let end = Position::of(&Place { system: system.into(), fault, run: run.into() }).unwrap();
        if end.left > 0 || release != "0.1.1" && end.codes.join(".") != run {
            broken.push(format!("after {} steps: {line}", end.codes.len()));
        }
    }
    assert!(lines.count() > 150 && broken.is_empty(), "{broken:#?}");
}
