//! Keeps a member from serving an empty store where the settings point at data that it cannot read.
//!
//! Clients would take their keys for deleted.

use std::fs;
use std::path::{Path, PathBuf};

use synod::MemberConfig;

use crate::data_dir::{has_store, is_imported};
use crate::database::restored::Restored;

const IMPORT: &str = "synod-etcd cannot read it, and would serve another store";

const WAYS_IN: &str = "bring the data over: start in a folder that `etcdutl snapshot restore` has just made, give a \
                       snapshot to `synod-etcd init --from`, or copy the keys with `synod-etcd import`";

/// A folder that one of etcd's options names.
#[derive(Debug)]
pub struct Named {
    /// The flag or the variable.
    pub label: String,
    pub path: PathBuf,
}

fn has_journals(folder: &Path) -> bool {
    folder.join("leader").is_dir() || folder.join("acceptor").is_dir()
}

fn has_log_of_etcd(folder: &Path) -> bool {
    let mut files = fs::read_dir(folder).into_iter().flatten().flatten();
    files.any(|file| file.path().extension().is_some_and(|extension| extension == "wal"))
}

/// Returns true for a data folder of etcd, and for each folder in one. Its log may be on another disk.
fn has_data_of_etcd(folder: &Path) -> bool {
    let member = folder.join("member");
    (member.is_dir() && !has_journals(&member))
        || ["proxy/cluster", "snap/db", "db"].iter().any(|file| folder.join(file).is_file())
        || has_log_of_etcd(folder)
        || has_log_of_etcd(&folder.join("wal"))
}

/// Checks the folder of a member itself.
fn check_own(folder: &Path, has_run: bool, option: &str) -> Result<(), String> {
    let shown = folder.display();
    if !has_run && has_data_of_etcd(folder) {
        return Err(format!(
            "{shown} has the data of etcd: {IMPORT}. Take another folder with {option}, and {WAYS_IN}"
        ));
    }
    if has_run && folder.join("member/snap/db").is_file() && !is_imported(folder) {
        return Err(two_stores(folder, &folder.join("member")));
    }
    Ok(())
}

fn two_stores(own: &Path, of_etcd: &Path) -> String {
    let own = own.display();
    let of_etcd = of_etcd.display();
    format!(
        "{own} has a store of synod-etcd, and {of_etcd} has another one of etcd. To go on with the first, move \
         {of_etcd} away. For the second, {WAYS_IN}"
    )
}

fn check_named(Named { label, path }: &Named) -> Result<(), String> {
    if has_data_of_etcd(path) {
        return Err(format!(
            "{label} names {}, which has the data of etcd: {IMPORT}. Leave {label} out, and {WAYS_IN}",
            path.display()
        ));
    }
    Ok(())
}

/// Checks the folders of a start without a command. `default_of_etcd` is the folder that etcd would take, if the options
/// name none.
pub fn check_alone(
    folder: &Path,
    default_of_etcd: Option<&Path>,
    wal_dir: Option<&Named>,
) -> Result<(), String> {
    let has_run = has_store(folder);
    if !has_run {
        if has_journals(folder) || folder.join("cluster.toml").exists() {
            return Err(format!(
                "{} belongs to a cluster that exists, and a new store would be founded in it. Run its member with \
                 `synod-etcd node`, or take another folder with --data-dir",
                folder.display()
            ));
        }
        wal_dir.map(check_named).transpose()?;
    }
    check_own(folder, has_run, "--data-dir")?;
    match default_of_etcd {
        Some(default) if !has_run => check_own(default, false, "--data-dir"),
        Some(default) if Restored::find(default, None).is_some() => {
            Err(two_stores(folder, default))
        }
        _ => Ok(()),
    }
}

/// Refuses to found a store in the folder that a configuration file names, if the folder that it overrules has one.
pub fn check_overruled(overruled: &Path, named: &Path, option: &str) -> Result<(), String> {
    if has_store(overruled) && !has_store(named) {
        return Err(format!(
            "{} has a store, but with {option}, a new one would be founded in {}. Name the folder as data-dir in \
             that file, or leave {option} out",
            overruled.display(),
            named.display()
        ));
    }
    Ok(())
}

/// Checks the folders of a member under `node`.
pub fn check_node(member: &MemberConfig, named: &[&Named]) -> Result<(), String> {
    for folder in named {
        // A path that does not exist has no data.
        let Ok(path) = folder.path.canonicalize() else { continue };
        let own = member.data.canonicalize().unwrap_or_default();
        if own == path {
            continue;
        }
        check_named(folder)?;
        if has_journals(&path) || (has_store(&path) && !own.starts_with(&path)) {
            return Err(format!(
                "{0} names {1}, which has the data of another member: this one has its data in {2}. Leave {0} out, or \
                 name the folder with --data",
                folder.label,
                folder.path.display(),
                member.data.display()
            ));
        }
    }
    check_own(&member.data, has_journals(&member.data), "--data")
}
