//! Keeps a member from serving an empty store where the settings point at data that it cannot read.
//!
//! Clients would take their keys for deleted.

use std::fs;
use std::path::{Path, PathBuf};

use synod::MemberConfig;

use crate::peers::folder::Folder;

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

/// Returns the file of the cluster of one in this folder.
pub fn config_of_one(folder: &Path) -> PathBuf {
    folder.join("etcd").join("cluster.toml")
}

/// Returns true if a member has been started in this folder without a command.
fn has_store(folder: &Path) -> bool {
    config_of_one(folder).exists() || Folder::within(folder).exists()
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

/// Checks the folder of a member itself. A member that has run there goes on, with a warning.
fn check_own(folder: &Path, has_run: bool, option: &str) -> Result<Option<String>, String> {
    let shown = folder.display();
    if !has_data_of_etcd(folder) {
        Ok(None)
    } else if has_run {
        Ok(Some(format!(
            "{shown} also has the data of etcd, which is not served. etcd would serve that old state"
        )))
    } else {
        Err(format!(
            "{shown} has the data of etcd: {IMPORT}. Take another folder with {option}, and {WAYS_IN}"
        ))
    }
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

/// Checks the folders of a start without a command, and returns a warning if there is one. `default_of_etcd` is the
/// folder that etcd would take, if the options name none.
pub fn check_alone(
    folder: &Path,
    default_of_etcd: Option<&Path>,
    wal_dir: Option<&Named>,
) -> Result<Option<String>, String> {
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
    let own = check_own(folder, has_run, "--data-dir")?;
    let default = default_of_etcd.map(|folder| check_own(folder, has_run, "--data-dir"));
    Ok(own.or(default.transpose()?.flatten()))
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

/// Checks the folders of a member under `node`, and returns a warning if there is one.
pub fn check_node(member: &MemberConfig, named: &[&Named]) -> Result<Option<String>, String> {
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
