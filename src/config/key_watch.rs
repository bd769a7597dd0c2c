//! Finds the key file of a configuration, and reads it again and again on a background thread.
//!
//! Keys are never dropped in silence: a member that has been told of keys in any way does not start without them, and a
//! client that lacks them says so. Only where nothing tells of keys, the [open key](Key::open) takes their place, and only
//! on loopback.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::{Duration, SystemTime};

use super::key_file::{KEY_FILE, KeyFile};
use super::{Address, ClusterConfig, MemberConfig};
use crate::advice::{Remedy, advice, either, list_of_keys};
use crate::membership::identity::ClusterId;
use crate::wire::certificates::Certificates;
use crate::wire::keys::{Access, Key, Keyring, Keys};

/// The manual promises that a new file counts within a second.
const EVERY: Duration = Duration::from_millis(750);

/// The file in a data directory that says that the member has had keys, and must not start without them.
const HAD_KEYS: &str = "had-keys";

/// All clients of a process share one thread for each file.
static OF_CLIENTS: Mutex<Vec<(KeySource, ClusterId, Weak<Keyring>)>> = Mutex::new(Vec::new());

/// A link to nowhere counts, so that it is an error and not the absence of keys.
fn is_there(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// The places where the keys may be.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeySource {
    /// From an option or a call. No other file will do.
    pub given: Option<Arc<Path>>,
    /// The folder of the configuration file, if it is known.
    pub folder: Option<Arc<Path>>,
    /// `key_file` of the configuration file.
    pub named: Option<Arc<Path>>,
    /// `key` of the configuration file. Any key file overrides it.
    pub written: Option<Key>,
    /// A key from the program. Like the certificates, it takes the place of any file, and is in no text.
    pub secret: Option<Key>,
    /// They take the place of any file.
    pub certificates: Option<GivenCertificates>,
}

/// Is compared by its address.
#[derive(Clone, Debug)]
pub(crate) struct GivenCertificates(pub Arc<dyn Certificates>);

impl PartialEq for GivenCertificates {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for GivenCertificates {}

impl KeySource {
    /// The file to use. If there is none yet, the result is the place for it.
    fn path(&self) -> Option<PathBuf> {
        let found = || self.usual().find(|path| is_there(path)).or_else(|| self.usual().next());
        self.given.as_deref().map(Path::to_owned).or_else(found)
    }

    fn usual(&self) -> impl Iterator<Item = PathBuf> {
        let folder = self.folder.as_deref();
        let named = self.named.as_deref().map(|it| folder.unwrap_or(Path::new("")).join(it));
        folder.map(|it| it.join(KEY_FILE)).into_iter().chain(named)
    }

    /// The value of `key_file` for a new configuration file; `None` only if nothing tells of keys.
    pub(super) fn for_file(&self) -> Option<PathBuf> {
        let named = self.named.as_deref().map(Path::to_owned);
        let given = || std::path::absolute(self.given.as_deref()?).ok();
        self.usual().find(|path| path.exists()).or(named).or_else(given)
    }

    /// Says that the file which the configuration names is missing, if it is, and no other takes its place.
    fn missing(&self) -> Option<String> {
        let (named, path) = (self.named.as_ref().filter(|_| self.given.is_none())?, self.path()?);
        (!is_there(&path))
            .then(|| format!("the configuration has key_file = {named:?}, which is not found"))
    }

    /// Returns the keys for as long as there is no key file.
    fn without_file(&self, cluster: ClusterId) -> Keys {
        match self.written {
            _ if self.given.is_some() || self.named.is_some() => Keys::default(),
            Some(key) => Keys::only(key),
            None => Keys::default().with_open_key(cluster),
        }
    }

    /// Returns the keys or certificates that the program has given in place of any file.
    fn of_program(&self) -> Option<Arc<Keyring>> {
        if self.certificates.is_none() {
            return Some(Arc::new(Keyring::new(Keys::only(self.secret?))));
        }
        let GivenCertificates(certificates) = self.certificates.clone()?;
        Some(Arc::new(Keyring::certified(certificates)))
    }

    fn in_folder(self, folder: &Path) -> Self {
        let folder =
            std::path::absolute(Path::new(".").join(folder)).unwrap_or_else(|_| folder.to_owned());
        KeySource { folder: Some(folder.into()), ..self }
    }
}

impl ClusterConfig {
    /// Makes members and clients use this key file, which must exist. They notice within a second when it changes.
    ///
    /// Without this call, they use `key_file` of the configuration file. Members prefer `cluster.keys` in their folder.
    pub fn set_key_file(&mut self, path: &Path) {
        self.settings.keys.given = Some(path.into());
        self.settings.keys.secret = None;
    }

    /// Makes members and clients prove themselves with these certificates, and read no key file. All members of the
    /// cluster must do so. Whoever is admitted may do all that a member may: there are no readers or writers.
    ///
    /// The configuration's file does not have this setting. A member that has run with certificates does not start
    /// without them, unless it finds a key file.
    pub fn set_certificates(&mut self, certificates: Arc<dyn Certificates>) {
        self.settings.keys.certificates = Some(GivenCertificates(certificates));
    }

    /// Looks for keys in the folder of the configuration file too, and returns the path of the key file. It need not exist
    /// yet.
    pub(crate) fn find_key_file(&mut self, folder: &Path) -> PathBuf {
        self.settings.keys = self.settings.keys.clone().in_folder(folder);
        self.settings.keys.path().unwrap_or_default()
    }

    /// Returns a warning if `key_file` names other keys than those beside the configuration file, which win.
    pub(crate) fn overruled_key_file(&self) -> Option<String> {
        let source = self.settings.keys.clone();
        let mut usual = source.usual();
        let beside = usual.next()?;
        let named = usual.next()?;
        if source.given.is_some() || KeyFile::read(&beside).ok()? == KeyFile::read(&named).ok()? {
            return None;
        }
        Some(format!(
            "key_file = {named:?} has no effect, because {KEY_FILE} beside the configuration has other keys, and \
             comes first"
        ))
    }

    #[doc(hidden)]
    pub fn client_keys(&self) -> io::Result<Arc<Keyring>> {
        let source = &self.settings.keys;
        if let Some(keyring) = source.of_program() {
            return Ok(keyring);
        }
        if source.path().is_none() {
            return Ok(Arc::new(Keyring::new(source.without_file(self.id))));
        }
        let mut all = OF_CLIENTS.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|(.., keyring)| keyring.strong_count() > 0);
        let known = all.iter().find(|(of, cluster, _)| (of, *cluster) == (source, self.id));
        if let Some(keyring) = known.and_then(|(.., keyring)| keyring.upgrade()) {
            return Ok(keyring);
        }
        if let Some(missing) = source.missing() {
            tracing::warn!(
                event = "keys",
                "this client has no key: {missing}. {}",
                either("`synod auth export` at a member writes one", "Copy it from a member")
            );
        }
        let keyring = Watch::new(source.clone(), self.id, None).start()?;
        all.push((source.clone(), self.id, Arc::downgrade(&keyring)));
        Ok(keyring)
    }

    pub(crate) fn member_keys(
        &self,
        base: &Path,
        member: &MemberConfig,
    ) -> io::Result<Arc<Keyring>> {
        let (source, mark) =
            (self.settings.keys.clone().in_folder(base), base.join(&member.data).join(HAD_KEYS));
        if let Some(keyring) = source.of_program() {
            // Without its folder, the member fails later, and says why.
            let _ = File::create_new(&mark);
            return Ok(keyring);
        }
        let (name, path, missing) =
            (&member.name, source.path().unwrap_or_default(), source.missing());
        let has_keys = is_there(&path) || source.written.is_some();
        let had_keys = mark.exists() && !has_keys;
        let is_local = member.addresses().chain(self.addresses()).all(Address::is_loopback)
            && member.bind.is_none_or(|ip| ip.is_loopback());
        let (path, shown) = (path.display(), mark.display());
        let words = match (had_keys, missing) {
            (false, None) if has_keys || is_local || source.given.is_some() => {
                return Watch::new(source, self.id, Some(mark)).start();
            }
            (false, None) => format!(
                "{name} has no keys, and other machines could reach it. {}",
                advice(
                    Remedy::MakeKeys,
                    either(
                        format_args!(
                            "Run `synod auth init`, and copy {path} to all members before they start. Their data stays"
                        ),
                        format_args!(
                            "Write the key file that `SecretKey` describes, and copy it to {path} at all members before they start. \
                             Their data stays"
                        )
                    )
                )
            ),
            (false, Some(missing)) => format!(
                "{name} has no keys: {missing}. Copy {KEY_FILE} from another member to {path}. If the cluster runs \
                 without keys, delete the line key_file"
            ),
            (true, missing) => format!(
                "{name} has had keys, and {path} is missing: copy it from another member. To run without keys, delete \
                 {shown}{}",
                if missing.is_some() { " and the line key_file of the configuration" } else { "" }
            ),
        };
        Err(io::Error::other(words))
    }
}

struct Watch {
    source: KeySource,
    cluster: ClusterId,
    /// The path of the key file. It stays the same once keys have been read there.
    path: PathBuf,
    /// A member's [`HAD_KEYS`]; `None` for clients.
    mark: Option<PathBuf>,
    /// The last file that could be used.
    file: Option<KeyFile>,
}

impl Watch {
    fn new(source: KeySource, cluster: ClusterId, mark: Option<PathBuf>) -> Self {
        Watch { source, cluster, path: PathBuf::new(), mark, file: None }
    }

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
                let tags = if keys.is_open { "optional" } else { "required" };
                let own = keys.own_in_words().unwrap_or_else(|| "no key".to_owned());
                tracing::info!(
                    event = "keys",
                    "keys are {tags}: accepts {:?}, sends with {own}",
                    keys.valid
                );
            }
        }
    }

    fn read(&mut self) -> io::Result<()> {
        if self.file.is_none() {
            self.path = self.source.path().unwrap_or_default();
            // A member whose configuration names a file never runs without one.
            let is_needed = self.mark.is_some() && self.source.named.is_some();
            if !is_needed && self.source.given.is_none() && !is_there(&self.path) {
                return Ok(());
            }
        }
        let (file, now) = (KeyFile::read(&self.path)?, SystemTime::now());
        let least = if self.mark.is_some() { Access::Member } else { Access::Reader };
        let fitting = || file.entries.iter().filter(|it| it.key.access >= least);
        if !fitting().any(|it| it.is_valid(now)) {
            let what = match fitting().max_by_key(|it| it.until) {
                Some(last) => format!("the key {} has expired", last.name),
                None => format!("none is for a {}", least.name()),
            };
            return Err(io::Error::other(format!(
                "{} has no valid key: {what}. See {} at a member",
                self.path.display(),
                list_of_keys()
            )));
        }
        self.file = Some(file);
        // If this fails, the next round tries again.
        self.mark.iter().for_each(|mark| drop(File::create_new(mark)));
        Ok(())
    }

    /// Returns true if other keys count from now on.
    fn update(&self, keyring: &Keyring) -> bool {
        let keys = match &self.file {
            Some(file) => file.at(SystemTime::now(), self.cluster),
            None => self.source.without_file(self.cluster),
        };
        let has_changed = keys != *keyring.read();
        if has_changed {
            keyring.set(keys);
        }
        has_changed
    }
}

#[cfg(all(test, feature = "operator"))]
mod tests {
    use super::*;
    use crate::config::sample::with_key_file;
    use crate::fixtures::common::Temporary;

    fn sample() -> String {
        ClusterConfig::sample("c", 1, 7101).unwrap()
    }

    #[test]
    fn a_new_address_keeps_the_settings() {
        use crate::membership::party::{ROLE_KINDS, RoleKind};
        let (mut config, key_file): (ClusterConfig, _) =
            (sample().parse().unwrap(), "/nowhere/a.keys");
        config.set_key_file(Path::new(key_file));
        let address: crate::Address = "10.0.0.7:9".parse().unwrap();
        assert!(ROLE_KINDS.iter().all(|kind| config.set_address("n1", *kind, address.clone())));
        assert!(!config.set_address("n4", RoleKind::Leader, address.clone()));
        assert_eq!(config.members[0].acceptor, Some(address));
        assert_eq!(config.settings.keys.given.as_deref(), Some(Path::new(key_file)));
    }

    #[test]
    fn a_new_file_names_the_keys_even_if_they_are_not_on_this_machine() {
        let text = with_key_file(&sample(), Path::new("/nowhere/cluster.keys"));
        let mut config: ClusterConfig = text.parse().unwrap();
        config.set_key_file(Path::new("reader.keys"));
        assert!(config.to_toml().contains("key_file = \"/nowhere/cluster.keys\""));
    }

    #[cfg(unix)]
    #[test]
    fn a_link_to_nowhere_is_not_a_cluster_without_keys() {
        let folder = Temporary::new("dangling-keys");
        std::os::unix::fs::symlink("nowhere", folder.join(KEY_FILE)).unwrap();
        let config: ClusterConfig = sample().parse().unwrap();
        let error = config.member_keys(&folder, &config.members[0]).unwrap_err();
        assert!(error.to_string().contains("cannot use the keys"), "{error}");
    }
}
