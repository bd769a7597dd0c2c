//! Runs the state machine in simulated clusters, whose networks, disks and processes fail.

use shards::{Command, Shards};
use synod::Typed;
use synod::lab::{Simulation, TypedWorkload};

#[test]
fn survives_all_faults() {
    let workload = TypedWorkload::new(
        || Typed(Shards::default()),
        |client, random| {
            let shard = random(4) as u32;
            let owner = format!("worker-{client}");
            match random(8) {
                0 => Command::Sweep,
                1 => Command::Release { shard, owner },
                2..5 => Command::Get { shard },
                _ => Command::Acquire { shard, owner, seconds: random(3) as u32 },
            }
        },
    );
    let workload = workload.reading(|command| matches!(command, Command::Get { .. }));
    let report = Simulation::new(workload).run(0..4).unwrap();
    assert!(report.requests() > 0 && report.faults() > 0);
}
