//! Finds the key file of a configuration, and reads it again and again on a background thread.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::{Duration, SystemTime};

use super::config::{ClusterConfig, MemberConfig};
use super::key_file::{KEY_FILE, KeyFile};
use crate::runtime::keys::{Access, Keyring};

const EVERY: Duration = Duration::from_millis(250);

/// The file in a data directory that says that the member has had keys, and must not start without them.
const HAD_KEYS: &str = "had-keys";

/// All clients of a process share one thread for each file.
static OF_CLIENTS: Mutex<BTreeMap<KeySource, Weak<Keyring>>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeySource {
    pub(super) path: Arc<Path>,
    /// True if no other file will do, and none is an error.
    pub(super) is_given: bool,
}

impl ClusterConfig {
    /// Makes members and clients use this key file, which must exist. They notice within a second when it changes.
    ///
    /// Without this call, they use `key_file` of the configuration file. Members prefer `cluster.keys` in their folder.
    pub fn set_key_file(&mut self, path: &Path) {
        self.set_key_source(path, true);
    }

    pub(super) fn set_key_source(&mut self, path: &Path, is_given: bool) {
        let source = KeySource { path: path.into(), is_given };
        let addresses = self.members.iter_mut().flat_map(MemberConfig::addresses_mut);
        addresses.for_each(|address| address.later.keys = Some(source.clone()));
    }

    pub(super) fn key_source(&self) -> Option<&KeySource> {
        self.parties().find_map(|(_, address)| address.later.keys.as_ref())
    }

    /// Settles on a key file for a configuration file in this folder, and returns its path. It need not exist yet.
    pub(crate) fn find_key_file(&mut self, folder: &Path) -> PathBuf {
        let folder =
            std::path::absolute(Path::new(".").join(folder)).unwrap_or_else(|_| folder.to_owned());
        let beside = folder.join(KEY_FILE);
        let path = match self.key_source() {
            Some(KeySource { path, is_given: true }) => return path.to_path_buf(),
            Some(KeySource { path, .. }) if !beside.exists() && folder.join(path).exists() => {
                folder.join(path)
            }
            _ => beside,
        };
        self.set_key_source(&path, false);
        path
    }

    pub(crate) fn client_keys(&self) -> io::Result<Arc<Keyring>> {
        let Some(source) = self.key_source() else { return Ok(Arc::default()) };
        let mut all = OF_CLIENTS.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, keyring| keyring.strong_count() > 0);
        if let Some(keyring) = all.get(source).and_then(Weak::upgrade) {
            return Ok(keyring);
        }
        let keyring = Watch { source: source.clone(), mark: None, file: None }.start()?;
        all.insert(source.clone(), Arc::downgrade(&keyring));
        Ok(keyring)
    }

    pub(super) fn member_keys(
        &self,
        base: &Path,
        member: &MemberConfig,
    ) -> io::Result<Arc<Keyring>> {
        let (path, mark) =
            (self.clone().find_key_file(base), base.join(&member.data).join(HAD_KEYS));
        if mark.exists() && !path.exists() {
            let (name, path, mark) = (&member.name, path.display(), mark.display());
            return Err(io::Error::other(format!(
                "{name} has had keys, and {path} is missing: copy it from another member. To run without keys, delete {mark}"
            )));
        }
        let source = KeySource {
            path: path.into(),
            is_given: self.key_source().is_some_and(|it| it.is_given),
        };
        Watch { source, mark: Some(mark), file: None }.start()
    }
}

struct Watch {
    source: KeySource,
    /// A member's [`HAD_KEYS`]; `None` for clients.
    mark: Option<PathBuf>,
    /// The last file that could be used.
    file: Option<KeyFile>,
}

impl Watch {
    fn start(mut self) -> io::Result<Arc<Keyring>> {
        let keyring = Arc::<Keyring>::default();
        self.read()?;
        self.update(&keyring);
        let watched = Arc::downgrade(&keyring);
        thread::Builder::new().name("synod-keys".to_owned()).spawn(move || self.run(&watched))?;
        Ok(keyring)
    }

    fn run(mut self, keyring: &Weak<Keyring>) {
        let mut told = None;
        loop {
            thread::sleep(EVERY);
            let Some(keyring) = keyring.upgrade() else { return };
            let problem = self.read().err().map(|error| error.to_string());
            if let Some(words) = problem.as_ref().filter(|_| problem != told) {
                tracing::warn!(event = "keys", "{words}; the keys stay as they were");
            }
            told = problem;
            if self.update(&keyring) {
                let keys = keyring.read();
                let (own, tags) =
                    (keys.own.as_slice(), if keys.is_required { "required" } else { "optional" });
                tracing::info!(
                    event = "keys",
                    "keys are {tags}: accepts {:?}, sends with {own:?}",
                    keys.valid
                );
            }
        }
    }

    fn read(&mut self) -> io::Result<()> {
        let may_lack = self.file.is_none() && !self.source.is_given;
        let file = match KeyFile::read(&self.source.path) {
            Err(error) if may_lack && error.kind() == ErrorKind::NotFound => return Ok(()),
            file => file?,
        };
        let least = if self.mark.is_some() { Access::Member } else { Access::Reader };
        if !file.entries.iter().any(|it| it.key.access >= least && it.is_valid(SystemTime::now())) {
            let (path, role) = (self.source.path.display(), least.name());
            return Err(io::Error::other(format!(
                "{path} has no valid key for a {role}: see `synod auth list`"
            )));
        }
        self.file = Some(file);
        // If this fails, the next round tries again.
        self.mark.iter().for_each(|mark| drop(File::create_new(mark)));
        Ok(())
    }

    /// Returns true if other keys count from now on.
    fn update(&self, keyring: &Keyring) -> bool {
        let keys = self.file.as_ref().map(|file| file.at(SystemTime::now()));
        keys.filter(|keys| *keys != *keyring.read()).map(|keys| keyring.set(keys)).is_some()
    }
}
