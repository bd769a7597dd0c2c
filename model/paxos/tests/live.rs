//! Visits of the living cluster.

use std::collections::BTreeSet;

use synod_checker::story::Picture;
use synod_systems::explorer::live::{Act, Film, Moment, Time, Visit};
use synod_systems::explorer::{Place, replay_run};
use synod_systems::systems::LIVE;

const MS: Time = 1000;

fn film(fault: &str, acts: &[(Time, Act)], from: Time, until: Time) -> Film {
    let acts = acts.iter().map(|(at, act)| (at * MS, *act)).collect();
    Visit { fault: fault.to_owned(), acts, from: from * MS, until: until * MS }.film().unwrap()
}

fn last(fault: &str, acts: &[(Time, Act)], until: Time) -> Moment {
    film(fault, acts, until, until).moments.pop().unwrap()
}

fn primaries(moment: &Moment) -> Vec<usize> {
    let is_primary =
        |it: &usize| matches!(moment.actors[*it], Picture::Leader { stance: "primary", .. });
    (0..3).filter(is_primary).collect()
}

#[test]
fn a_majority_elects_and_decides_and_a_minority_does_not() {
    let [old] = primaries(&last("", &[], 300))[..] else { panic!() };
    let [one, other] = [1, 2].map(|it| (old + it) % 3);
    for out in
        [&[Act::Kill(old)][..], &[Act::Pause(old)], &[Act::Cut(old, one), Act::Cut(old, other)]]
    {
        let mut acts: Vec<_> = out.iter().chain(&[Act::Send]).map(|it| (300, *it)).collect();
        let after = last("", &acts, 2000);
        assert!(
            primaries(&after).iter().any(|it| *it != old) && after.chosen.len() == 2,
            "{out:?}: {after:?}"
        );
        acts.extend([(2000, Act::Kill(one)), (2000, Act::Send)]);
        assert_eq!(last("", &acts, 5000).chosen.len(), 2, "{out:?}");
        acts.extend(
            [Act::Start(old), Act::Resume(old), Act::Mend(old, other)].map(|it| (5000, it)),
        );
        let end = last("", &acts, 8000);
        let instances: BTreeSet<_> = end.chosen.iter().map(|it| it.instance).collect();
        assert_eq!((primaries(&end).len(), instances.len(), end.violated), (1, 3, None), "{out:?}");
    }
}

#[test]
fn any_visit_is_a_run_of_the_system_whatever_span_is_asked_for() {
    for seed in 0..20 {
        let mut random = fastrand::Rng::with_seed(seed);
        let act = |step: Time| {
            // There is no fourth member.
            let (one, other) = (random.usize(..4), random.usize(..3));
            let all = [
                Act::Send,
                Act::Send,
                Act::Kill(one),
                Act::Start(one),
                Act::Start(other),
                Act::Pause(one),
            ];
            let more =
                [Act::Resume(one), Act::Resume(other), Act::Cut(one, other), Act::Mend(one, other)];
            (40 * step + random.u64(..40), random.choice([&all[..], &more].concat()).unwrap())
        };
        let acts: Vec<_> = (0..40).map(act).collect();
        let (mut whole, short) = (film("", &acts, 0, 1900), film("", &acts, 1800, 1900));
        let end = whole.moments.pop().unwrap();
        assert_eq!(
            (Some(&end), &whole.run, whole.ended),
            (short.moments.last(), &short.run, false),
            "{seed}"
        );
        let place = Place { system: LIVE.name.to_owned(), fault: String::new(), run: whole.run };
        let story = place.story(false).unwrap();
        assert_eq!((story.left, story.violation()), (0, None), "{seed}");
        assert_eq!(story.frames.last().unwrap().actors, end.actors, "{seed}");
    }
}

#[test]
fn a_fault_is_judged_at_the_step_at_which_it_does_harm() {
    let acts = [(300, Act::Kill(0)), (400, Act::Start(0))];
    let mut broken = film("amnesia", &acts, 0, 1000);
    let Moment { at, violated, .. } = broken.moments.pop().unwrap();
    assert_eq!((at, violated.unwrap().0, broken.ended), (400 * MS, "memory never goes back", true));
    assert!(replay_run(LIVE.name, Some("amnesia"), &broken.run).is_err());
}

#[test]
fn an_idle_cluster_has_a_short_run_and_a_visit_ends() {
    let long = Visit { until: Time::MAX, ..Visit::default() }.film().unwrap();
    assert!(
        long.ended && long.run.split('.').count() < 200 && long.flights.len() < 2000,
        "{}",
        long.run
    );
}
