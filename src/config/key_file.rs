//! The key file, `cluster.keys`.
//!
//! A key is accepted as soon as it is in the file, is used for sending from the time `from`, and counts no more from the
//! time `until`. So a new file can be copied to all machines, in any order, before anything changes.

use std::fs::{self, File};
use std::io::{self, Read};
use std::num::NonZeroU64;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use serde::Deserialize;
use toml::Spanned;
use toml::value::Datetime;

use super::{ConfigError, MAX_FILE, check_name};
use crate::env::Environment;
use crate::membership::identity::ClusterId;
use crate::system::files;
use crate::wire::keys::{Access, Key, Keys, Quota};

/// The name of the key file beside the configuration file.
pub const KEY_FILE: &str = "cluster.keys";

const MOST_KEYS: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyFile {
    /// The [open key](Key::open) is valid before this time, so that a running cluster can get its first keys.
    pub optional_until: Option<SystemTime>,
    pub entries: Vec<KeyEntry>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyEntry {
    /// A key and its successors have the same name.
    pub name: String,
    pub key: Key,
    pub from: Option<SystemTime>,
    pub until: Option<SystemTime>,
    pub quota: Option<Quota>,
}

impl KeyEntry {
    pub fn draw(name: &str, access: Access, from: Option<SystemTime>) -> io::Result<Self> {
        Ok(KeyEntry {
            name: name.to_owned(),
            key: Key::new(draw_secret()?, access),
            from,
            until: None,
            quota: None,
        })
    }

    pub fn is_valid(&self, now: SystemTime) -> bool {
        self.until.is_none_or(|until| now < until)
    }
}

pub(crate) fn draw_secret() -> io::Result<[u8; 32]> {
    let mut secret = [0; 32];
    for half in secret.as_chunks_mut().0 {
        *half = Environment::system().unique()?.to_le_bytes();
    }
    Ok(secret)
}

impl super::File<'_> {
    pub(super) fn key(&self, secret: &Spanned<String>, access: Access) -> Result<Key, ConfigError> {
        match blake3::Hash::from_hex(secret.get_ref()) {
            Ok(secret) => Ok(Key::new(secret.into(), access)),
            Err(_) => self.error(secret.span(), "a secret has 64 hexadecimal digits"),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    optional_until: Option<Spanned<Datetime>>,
    #[serde(default)]
    key: Vec<WrittenKey>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenKey {
    name: Spanned<String>,
    role: Access,
    secret: Spanned<String>,
    from: Option<Spanned<Datetime>>,
    until: Option<Spanned<Datetime>>,
    prefix: Option<String>,
    quota: Option<NonZeroU64>,
    /// Files of 0.1.4 have it.
    #[serde(default, rename = "encrypted")]
    _encrypted: bool,
}

/// `None` unless the time is complete, and in the years 1970 to 9998.
fn instant(written: &Datetime) -> Option<SystemTime> {
    let time: Timestamp = written.to_string().parse().ok()?;
    let is_in_range = time >= Timestamp::UNIX_EPOCH && written.date?.year < 9999;
    time.try_into().ok().filter(|_| is_in_range)
}

/// Shows a time as the file has it, in whole seconds.
pub fn shown_time(time: SystemTime) -> String {
    format!("{:.0}", Timestamp::try_from(time).unwrap_or(Timestamp::MAX))
}

impl KeyFile {
    /// A new key for each role, named after it.
    pub fn draw(from: Option<SystemTime>) -> io::Result<Self> {
        let entries = [Access::Member, Access::Writer, Access::Reader]
            .map(|it| KeyEntry::draw(it.name(), it, from));
        Ok(KeyFile {
            optional_until: None,
            entries: entries.into_iter().collect::<io::Result<_>>()?,
        })
    }

    /// Gives a successor to each key with this name, or to all. Senders switch after `overlap`, and the old keys count for
    /// as long again.
    pub fn rotate(
        &mut self,
        name: Option<&str>,
        now: SystemTime,
        overlap: Duration,
    ) -> io::Result<()> {
        use std::collections::BTreeMap;
        let (mut successors, end) = (BTreeMap::new(), now + 2 * overlap);
        for old in self
            .entries
            .iter_mut()
            .filter(|it| name.map_or(it.is_valid(now), |name| name == it.name))
        {
            let new = KeyEntry::draw(&old.name, old.key.access, Some(now + overlap))?;
            // Only a key that is rotated by name outlives its validity.
            successors.insert(
                old.name.clone(),
                KeyEntry {
                    until: old.until.filter(|_| name.is_none()),
                    quota: old.quota.clone(),
                    ..new
                },
            );
            old.until = Some(old.until.map_or(end, |until| until.min(end)));
        }
        // The names keep their order, which tells members which key is theirs.
        for (name, successor) in successors {
            let last = self.entries.iter().rposition(|it| it.name == name);
            self.entries.insert(last.map_or(0, |last| last + 1), successor);
        }
        self.entries.retain(|entry| entry.is_valid(now));
        Ok(())
    }

    fn has_successor(&self, old: &KeyEntry, end: SystemTime) -> bool {
        self.entries.iter().any(|it| it.name == old.name && it.is_valid(end))
    }

    /// The key with which the holder of this file sends. The name is chosen first, by what a rotation does not change, so
    /// that members never move to the key of an operator, which may be removed at any time.
    fn own(&self, now: SystemTime, is_required: bool) -> Option<&KeyEntry> {
        let rank = |it: &&KeyEntry| {
            let has_begun = it.from <= Some(now);
            let mut namesakes = self.entries.iter().filter(|other| other.name == it.name);
            let name = (
                namesakes.any(|other| other.until.is_none()),
                it.name == it.key.access.name(),
                self.entries.iter().position(|other| other.name == it.name),
            );
            // While it is valid, the open key is better than a key that others may lack.
            (it.key.access, has_begun || !is_required, name, has_begun, it.from)
        };
        let own = self.entries.iter().filter(|it| it.is_valid(now)).max_by_key(rank);
        own.filter(|own| is_required || own.from <= Some(now))
    }

    pub fn at(&self, now: SystemTime, cluster: ClusterId) -> Keys {
        let is_required = self.optional_until.is_none_or(|until| until <= now);
        let valid = self.entries.iter().filter(|entry| entry.is_valid(now));
        let own = self.own(now, is_required);
        let expired = self.entries.iter().max_by_key(|it| it.until);
        let expired = expired.filter(|_| valid.clone().next().is_none());
        let keys = Keys {
            is_certified: false,
            own: own.map(|own| own.key),
            own_name: own.or(expired).map(|it| it.name.clone()),
            expires: valid
                .clone()
                .filter_map(|it| it.until.filter(|end| !self.has_successor(it, *end)))
                .min(),
            quotas: valid
                .clone()
                .filter_map(|it| Some((it.key.id, Arc::new(it.quota.clone()?))))
                .collect(),
            valid: valid.map(|entry| entry.key).collect(),
            is_open: false,
        };
        if is_required { keys } else { keys.with_open_key(cluster) }
    }

    pub fn parse(bytes: &[u8]) -> Result<Self, ConfigError> {
        let text = super::decode(bytes)?;
        let file = super::File(&text);
        let written: Written = toml::from_str(&text)
            .or_else(|error| file.error(error.span().unwrap_or(0..0), error.message()))?;
        let time = |written: Option<Spanned<Datetime>>| {
            let advice = "write a time with its zone, such as 2030-01-31T12:00:00Z";
            written
                .map(|it| instant(it.get_ref()).map_or_else(|| file.error(it.span(), advice), Ok))
                .transpose()
        };
        if !(1..=MOST_KEYS).contains(&written.key.len()) {
            return file.error(
                0..0,
                format!("a key file has 1 to {MOST_KEYS} keys, and not {}", written.key.len()),
            );
        }
        let mut entries: Vec<KeyEntry> = Vec::new();
        for WrittenKey { name, role, secret, from, until, prefix, quota, .. } in written.key {
            check_name(name.get_ref(), "a key").or_else(|what| file.error(name.span(), what))?;
            let key = file.key(&secret, role)?;
            if entries.iter().any(|other| other.key.id == key.id) {
                return file.error(secret.span(), "give each key a secret of its own");
            }
            let quota =
                Quota::new(role, prefix, quota).or_else(|what| file.error(name.span(), what))?;
            entries.push(KeyEntry {
                name: name.into_inner(),
                key,
                from: time(from)?,
                until: time(until)?,
                quota,
            });
        }
        Ok(KeyFile { optional_until: time(written.optional_until)?, entries })
    }

    #[cfg(feature = "operator")]
    fn to_toml(&self) -> String {
        let time = |name: &str, time: Option<SystemTime>| {
            time.map(|time| format!("{name} = {}\n", shown_time(time))).unwrap_or_default()
        };
        let mut text = "# Secret keys of a cluster: see `synod auth --help`.\n".to_owned();
        text += &time("optional_until", self.optional_until);
        for KeyEntry { name, key, from, until, quota } in &self.entries {
            let (role, secret) = (key.access.name(), blake3::Hash::from(key.secret));
            text += &format!(
                "\n[[key]]\nname = \"{name}\"\nrole = \"{role}\"\nsecret = \"{secret}\"\n"
            );
            text += &(time("from", *from) + &time("until", *until));
            if let Some(Quota { prefix, bytes }) = quota {
                text += &format!("prefix = {}\n", super::sample::quoted(prefix));
                text.extend((*bytes < u64::MAX).then(|| format!("quota = {bytes}\n")));
            }
        }
        text
    }

    /// Errors name the file.
    pub fn read(path: &Path) -> io::Result<Self> {
        let read = || {
            let (found, mut bytes) = (fs::metadata(path)?, Vec::new());
            if !found.is_file() {
                return Err(io::Error::other("it is no regular file"));
            }
            if files::is_open_to_all(&found) {
                return Err(io::Error::other("it is open to all users: close it with chmod 600"));
            }
            File::open(path)?.take(MAX_FILE as u64 + 1).read_to_end(&mut bytes)?;
            KeyFile::parse(&bytes).map_err(io::Error::other)
        };
        read().map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("cannot use the keys in {}: {error}", path.display()),
            )
        })
    }

    /// Replaces the file at once, and keeps its owner and mode. Only its owner can read a new file.
    #[cfg(feature = "operator")]
    pub fn write(&self, path: &Path) -> io::Result<()> {
        use std::io::Write;
        let (text, path) =
            (self.to_toml(), path.canonicalize().or_else(|_| std::path::absolute(path))?);
        KeyFile::parse(text.as_bytes()).map_err(|error| io::Error::other(error.what))?;
        let draft =
            path.with_added_extension(format!("{:x}", Environment::system().unique()? as u32));
        let mut file = files::private().create_new(true).open(&draft)?;
        let mut finish = || {
            if let Ok(old) = fs::metadata(&path) {
                files::copy_access(&old, &file)?;
            }
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&draft, &path)?;
            path.parent().map_or(Ok(()), files::sync_folder)
        };
        finish().inspect_err(|_| drop(fs::remove_file(&draft)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId(7);

    fn at(seconds: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
    }

    fn hears(receiver: &Keys, sender: &Keys) -> bool {
        sender.own.is_some_and(|key| receiver.valid.contains(&key))
    }

    #[test]
    fn all_understand_each_other_during_a_change_if_clocks_differ_by_less_than_the_overlap() {
        let first =
            KeyFile { optional_until: Some(at(20)), ..KeyFile::draw(Some(at(10))).unwrap() };
        let mut rotated = KeyFile::draw(None).unwrap();
        let before = rotated.at(at(0), CLUSTER);
        rotated.rotate(None, at(0), Duration::from_secs(10)).unwrap();
        for (old, new) in [(Keys::default().with_open_key(CLUSTER), first), (before, rotated)] {
            assert_eq!(KeyFile::parse(new.to_toml().as_bytes()).as_ref(), Ok(&new));
            assert!(
                hears(&old, &new.at(at(9), CLUSTER))
                    && hears(&new.at(at(19), CLUSTER), &old)
                    && !hears(&new.at(at(20), CLUSTER), &old)
            );
            for (slow, fast) in
                (0..30).map(|time| (new.at(at(time), CLUSTER), new.at(at(time + 9), CLUSTER)))
            {
                assert!(hears(&slow, &fast) && hears(&fast, &slow) && slow.expires.is_none());
            }
        }
    }

    #[test]
    fn members_keep_to_their_own_key_beside_that_of_an_operator() {
        let overlap = Duration::from_secs(10);
        for (own, operator) in [("member", "zoe"), ("member", "ann"), ("nodes", "zoe")] {
            for rotated in [None, Some(own), Some(operator)] {
                let mut file = KeyFile::draw(None).unwrap();
                file.entries[0].name = own.to_owned();
                file.entries.insert(0, KeyEntry::draw(operator, Access::Member, None).unwrap());
                for now in [0, 100, 200] {
                    file.rotate(rotated, at(now), overlap).unwrap();
                    for time in [now, now + 10, now + 20].map(at) {
                        let begun = |it: &&KeyEntry| it.name == own && it.from <= Some(time);
                        let newest = file.entries.iter().rfind(begun).map(|it| it.key);
                        assert_eq!(
                            file.at(time, CLUSTER).own,
                            newest,
                            "{own} {operator} {rotated:?}"
                        );
                    }
                }
            }
        }
    }

    /// A rotation by 0.1.2 has sorted the keys by name.
    #[test]
    fn the_key_named_member_is_used_wherever_it_stands_and_not_before_its_time() {
        let mut file =
            KeyFile { optional_until: Some(at(20)), ..KeyFile::draw(Some(at(10))).unwrap() };
        file.entries.push(KeyEntry::draw("zoe", Access::Member, None).unwrap());
        let names = [9, 10, 20].map(|time| file.at(at(time), CLUSTER).own_name);
        assert_eq!(names, [None, Some("member".to_owned()), Some("member".to_owned())]);
    }

    #[test]
    fn a_refusal_names_the_key_that_has_expired() {
        let shop = KeyEntry::draw("shop", Access::Writer, None).unwrap();
        let file = KeyFile {
            optional_until: None,
            entries: vec![KeyEntry { until: Some(at(9)), ..shop }],
        };
        let words = |time| file.at(at(time), CLUSTER).refused_by(([127, 0, 0, 1], 1).into());
        assert!(words(8).contains("does not accept the key shop ("), "{}", words(8));
        assert!(words(9).contains("the key shop has expired"), "{}", words(9));
    }

    #[test]
    fn a_damaged_file_is_read_or_refused_and_no_message_shows_a_secret() {
        let file = KeyFile::draw(Some(at(5))).unwrap();
        let (text, secret) =
            (file.to_toml(), blake3::Hash::from(file.entries[0].key.secret).to_string());
        assert_eq!(
            KeyFile::parse(format!("\u{feff}{}", text.replace('\n', "\r\n")).as_bytes()),
            Ok(file)
        );
        for (place, byte) in
            (0..text.len()).flat_map(|place| b"\"\n9 \xff".map(|byte| (place, byte)))
        {
            let mut damaged = text.clone().into_bytes();
            damaged[place] = byte;
            assert!(!format!("{:?}", KeyFile::parse(&damaged)).contains(&secret[20..40]));
        }
    }

    #[test]
    fn times_are_read_as_they_are_printed() {
        for time in (0..5_000_000_000).step_by(86_399).map(at) {
            assert_eq!(instant(&shown_time(time).parse().unwrap()), Some(time));
        }
        assert_eq!(instant(&"1970-01-01T02:00:07+02:00".parse().unwrap()), Some(at(7)));
    }

    #[test]
    fn the_open_key_does_not_come_back_when_all_keys_have_expired() {
        let mut file = KeyFile::draw(None).unwrap();
        for entry in &mut file.entries {
            entry.until = Some(at(9));
        }
        let keys = file.at(at(9), CLUSTER);
        assert_eq!((keys.own, keys.valid), (None, Vec::new()));
    }
}
