//! What happens when a member ends by itself. A fault must explain that. An operator then does what the message says,
//! and the member is started again.

use std::time::Duration;

use crate::env::folder::Folder;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::exit::{Cause, Exit};
use crate::model::simulation::cluster::member::Standing;
use crate::model::simulation::failure::{Failure, fail};

const RESTART_DELAY: Duration = Duration::from_secs(1);

pub(super) fn on_exit(cluster: &mut Cluster, number: usize, exit: &Exit) -> Result<(), Failure> {
    let first_version = cluster.config.id.first_version();
    let member = &mut cluster.members[number];
    let is_listed = member.standing == Standing::Listed;
    let software = &mut member.software;
    // A member that is only being removed may still be needed for its Close.
    let is_needed = is_listed || member.standing == Standing::Leaving;
    match &exit.cause {
        Cause::Killed | Cause::Disk | Cause::InUse => {}
        Cause::OldMachine if software.was_rolled_back && is_needed => software.is_old = false,
        // Nobody waits for a former member when the state machine gets a new version.
        Cause::OldMachine | Cause::UnknownDisk if !is_listed => return Ok(()),
        Cause::OldProtocol if software.protocol == first_version => software.protocol += 1,
        Cause::Snapshot(path)
            if member.has_damaged_snapshot && exit.words.contains("remove the file") =>
        {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let mut disk = member.roles[0].disk.clone();
            // A full disk or a killed process may keep the operator from that for now.
            let _ = disk.remove(&name).and_then(|()| disk.sync());
        }
        _ => fail!("{} has ended, and should not have: {}", member.name, exit.words),
    }
    cluster.start_after(number, RESTART_DELAY);
    Ok(())
}
