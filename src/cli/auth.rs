//! `synod auth`: edits the key file.

use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{Parser, Subcommand};
use serde_json::json;
use synod_base::text::unknown;

use super::config::{ConfigFile, duration};
use super::output::{self, Exit, Verdict, fail, fail_by, grouped, say, table};
use crate::config::check_name;
use crate::config::key_file::{KeyEntry, KeyFile, shown_time};
use crate::wire::keys::{Access, Quota};

/// Manage the secret keys that say who may read, write, or be a member.
///
/// These commands change only the key file on this machine. Copy it to all members, and give each client the keys that
/// `synod auth export` writes for it. Running members and clients notice a new file within a second.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod auth export reader monitor.keys
  synod status --key-file monitor.keys
  synod auth rotate --overlap 1h")]
pub(super) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the keys, without their secrets.
    #[command(after_help = "Example:\n  synod auth list")]
    List {
        /// Print one line of JSON instead of a table.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        file: ConfigFile,
    },
    /// Create the first keys for a cluster without any. The cluster may be running.
    #[command(after_help = "Example:\n  synod auth init --overlap 1h")]
    Init {
        #[command(flatten)]
        overlap: Overlap,
        #[command(flatten)]
        encryption: Encryption,
        #[command(flatten)]
        file: ConfigFile,
    },
    /// Add a key.
    #[command(
        after_help = "Example:\n  synod auth add shop --role writer --valid 90d --prefix shop/ --quota 100000000"
    )]
    Add {
        /// A name for the key.
        name: String,
        /// What its holder may do.
        #[arg(long)]
        role: Access,
        /// Let the key expire after this time, such as 90d.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        valid: Option<Duration>,
        /// Let a writer change only the entries that begin with this text.
        #[arg(long)]
        prefix: Option<String>,
        /// Refuse this writer's puts once the entries with its prefix have so many bytes. Each counts 128 bytes extra.
        #[arg(long, value_name = "BYTES", requires = "prefix")]
        quota: Option<NonZeroU64>,
        #[command(flatten)]
        encryption: Encryption,
        #[command(flatten)]
        file: ConfigFile,
    },
    /// Remove a key. It stops working wherever the new file arrives.
    #[command(after_help = "Example:\n  synod auth remove shop")]
    Remove {
        /// The name of the key.
        name: String,
        #[command(flatten)]
        file: ConfigFile,
    },
    /// Replace keys with new ones, while the cluster runs.
    #[command(after_help = "Example:\n  synod auth rotate --overlap 1h")]
    Rotate {
        /// Replace only this key, with one that does not expire.
        name: Option<String>,
        #[command(flatten)]
        overlap: Overlap,
        #[command(flatten)]
        encryption: Encryption,
        #[command(flatten)]
        file: ConfigFile,
    },
    /// Write a key file for a client, with only the keys of one name.
    #[command(after_help = "Example:\n  synod auth export reader monitor.keys")]
    Export {
        /// The name of the key.
        name: String,
        /// The file to write. Only an earlier export of the same name is replaced.
        to: PathBuf,
        #[command(flatten)]
        file: ConfigFile,
    },
}

const TIME_TO_COPY: Duration = Duration::from_secs(3600);

#[derive(Debug, Parser)]
struct Overlap {
    /// The time that you need to copy the files to all members and clients. Then all send with the new keys. After as
    /// long again, they accept nothing else. Their clocks must differ by less than this.
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration)]
    overlap: Duration,
}

#[derive(Debug, Parser)]
struct Encryption {
    /// It has no effect, because all traffic is encrypted.
    #[arg(long, hide = true)]
    encrypted: bool,
}

pub(super) fn run(Args { action }: &Args) -> Exit {
    use Action::{Add, Export, Init, List, Remove, Rotate};
    let (List { file, .. }
    | Init { file, .. }
    | Add { file, .. }
    | Remove { file, .. }
    | Rotate { file, .. }
    | Export { file, .. }) = action;
    let path = file.read().map_err(fail_by(Verdict::BadUse))?.find_key_file(file.folder());
    let (mut keys, now) =
        (read(&path, action).map_err(fail_by(Verdict::BadUse))?, SystemTime::now());
    let drawn = match action {
        List { json, .. } => return Ok(list(&keys, *json, now)),
        Export { name, to, .. } => return export(keys, name, to),
        Init { overlap: Overlap { overlap }, .. } => {
            keys.optional_until = Some(now + 2 * *overlap);
            KeyFile::draw(Some(now + *overlap)).map(|new| keys.entries = new.entries)
        }
        Add { name, role, valid, prefix, quota, .. } => {
            let quota =
                Quota::new(*role, prefix.clone(), *quota).map_err(fail_by(Verdict::BadUse))?;
            // Members must not send with it before all have it. So it comes first in the file, or begins later if it
            // has the name that they prefer.
            let is_preferred = *role == Access::Member && name == role.name();
            let until = valid.map(|valid| now + valid);
            KeyEntry::draw(name, *role, is_preferred.then(|| now + TIME_TO_COPY))
                .map(|new| keys.entries.insert(0, KeyEntry { until, quota, ..new }))
        }
        Remove { name, .. } => {
            keys.entries.retain(|entry| entry.name != *name);
            Ok(())
        }
        Rotate { name, overlap, .. } => keys.rotate(name.as_deref(), now, overlap.overlap),
    };
    drawn.map_err(fail_by(Verdict::NotDone))?;
    if !keys.entries.iter().any(|entry| entry.is_valid(now) && entry.key.access == Access::Member) {
        return Err(fail(
            "the file would have no valid key for members; nothing was changed",
            Verdict::BadUse,
        ));
    }
    write(&keys, &path)?;
    match action {
        Init { overlap, .. } | Rotate { overlap, .. } => say(format_args!(
            "Before {}, copy it to all members, and give clients their keys with `synod auth export`.",
            shown_time(now + overlap.overlap)
        )),
        _ => say("Copy it to all members."),
    }
    Ok(Verdict::Holds)
}

/// Reads the keys, and checks that the action makes sense for them.
fn read(path: &Path, action: &Action) -> Result<KeyFile, String> {
    let keys = match (action, path.exists(), path.display()) {
        (Action::Init { .. }, false, _) => return Ok(KeyFile::default()),
        (Action::Init { .. }, true, path) => {
            return Err(format!("{path} exists: `synod auth rotate` replaces keys"));
        }
        (_, false, path) => {
            return Err(format!(
                "there is no {path}: copy it from a member, or see `synod auth init`"
            ));
        }
        _ => KeyFile::read(path).map_err(|error| error.to_string())?,
    };
    let has = |name: &str| keys.entries.iter().any(|entry| entry.name == name);
    match action {
        Action::Add { name, .. } if has(name) => {
            Err(format!("the key {name} exists: `synod auth rotate` replaces it"))
        }
        Action::Add { name, .. } => check_name(name, "a key").map(|()| keys),
        Action::Remove { name, .. }
        | Action::Export { name, .. }
        | Action::Rotate { name: Some(name), .. }
            if !has(name) =>
        {
            Err(unknown("key", name, keys.entries.iter().map(|entry| &*entry.name)))
        }
        _ => Ok(keys),
    }
}

fn write(keys: &KeyFile, path: &Path) -> Exit {
    let shown = path.display();
    keys.write(path).map_err(|error| {
        fail(format_args!("cannot write {shown}: {error}"), Verdict::NotWritten)
    })?;
    say(format_args!("{shown} is written."));
    Ok(Verdict::Holds)
}

fn export(mut keys: KeyFile, name: &str, to: &Path) -> Exit {
    if to.exists()
        && !KeyFile::read(to).is_ok_and(|old| old.entries.iter().all(|entry| entry.name == name))
    {
        return Err(fail(
            format_args!("{} exists, and is no export of {name}: take another file", to.display()),
            Verdict::BadUse,
        ));
    }
    keys.entries.retain(|entry| entry.name == name);
    write(&keys, to)
}

fn list(keys: &KeyFile, as_json: bool, now: SystemTime) -> Verdict {
    let time = |time: Option<SystemTime>| time.map(shown_time);
    let (mut lines, mut objects) = (
        table(["name", "role", "id", "state", "from", "until", "prefix", "quota"], &[7]),
        Vec::new(),
    );
    for entry @ KeyEntry { name, key, from, until, quota } in &keys.entries {
        let state = match (entry.is_valid(now), *from <= Some(now)) {
            (false, _) => "expired",
            (true, false) => "next",
            (true, true) => "valid",
        };
        let (role, id, from, until) =
            (key.access.name(), format!("{key:?}"), time(*from), time(*until));
        let (prefix, quota) = (
            quota.as_ref().map(|it| &it.prefix),
            quota.as_ref().map(|it| it.bytes).filter(|it| *it < u64::MAX),
        );
        objects.push(json!({
            "name": name, "role": role, "id": id, "state": state, "from": from, "until": until,
            "prefix": prefix, "quota": quota, "encrypted": true,
        }));
        lines.add_row([
            name.clone(),
            role.to_owned(),
            id,
            state.to_owned(),
            from.unwrap_or_default(),
            until.unwrap_or_default(),
            prefix.map(|it| it.escape_debug().to_string()).unwrap_or_default(),
            quota.map(grouped).unwrap_or_default(),
        ]);
    }
    let optional_until = time(keys.optional_until.filter(|until| now < *until));
    match (as_json, optional_until) {
        (true, until) => output::json(&json!({ "keys": objects, "optional_until": until })),
        (false, Some(until)) => say(format_args!(
            "{lines}\n\nUntil {until}, whoever knows the cluster's id is let in without a key."
        )),
        (false, None) => say(lines),
    }
    Verdict::Holds
}
