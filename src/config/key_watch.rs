//! Finds the key file of a configuration, and reads it again and again on a background thread.
//!
//! Keys are never dropped in silence: a member that has been told of keys in any way does not start without them, and a
//! client that lacks them says so.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::{Duration, SystemTime};

use super::key_file::{KEY_FILE, KeyFile};
use super::{ClusterConfig, MemberConfig};
use crate::compat::{self, GivenCertificates, KeySource};
use crate::wire::certificates::Certificates;
use crate::wire::keys::{Access, Keyring};

const EVERY: Duration = Duration::from_millis(250);

/// The file in a data directory that says that the member has had keys, and must not start without them.
const HAD_KEYS: &str = "had-keys";

/// All clients of a process share one thread for each file.
static OF_CLIENTS: Mutex<BTreeMap<KeySource, Weak<Keyring>>> = Mutex::new(BTreeMap::new());

/// A link to nowhere counts, so that it is an error and not the absence of keys.
fn is_there(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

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

    fn certified_keys(&self) -> Option<Arc<Keyring>> {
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
    ///
    /// Change addresses with [`set_address`](Self::set_address). If you replace all of them in another way, call this
    /// again. Otherwise, a member takes the key file that this process has last set for the cluster, and a client has
    /// no key, and logs a warning.
    pub fn set_key_file(&mut self, path: &Path) {
        self.tell_of_keys(|source| source.given = Some(path.into()));
    }

    /// Makes members and clients prove themselves with these certificates, and read no key file. All members of the
    /// cluster must do so. Whoever is admitted may do all that a member may: there are no readers or writers.
    ///
    /// The configuration's file does not have this setting. A member that has run with certificates does not start
    /// without them, unless it finds a key file.
    pub fn set_certificates(&mut self, certificates: Arc<dyn Certificates>) {
        let given = GivenCertificates(certificates);
        self.tell_of_keys(|source| source.certificates = Some(given.clone()));
    }

    pub(super) fn name_key_file(&mut self, path: &Path) {
        self.tell_of_keys(|source| source.named = Some(path.into()));
    }

    fn tell_of_keys(&mut self, tell: impl Fn(&mut KeySource)) {
        compat::remember(self.id, |it| tell(&mut it.keys));
        let mut source = self.settings().keys.map(Arc::unwrap_or_clone).unwrap_or_default();
        tell(&mut source);
        self.carry_keys(&source);
    }

    fn carry_keys(&mut self, source: &KeySource) {
        self.change_settings(|it| it.keys = Some(Arc::new(source.clone())));
    }

    /// Clients do not get remembered keys: a program may well have one with a key and one without.
    pub(super) fn member_key_source(&self) -> KeySource {
        self.settings().keys.map_or_else(
            || compat::remembered(self.id, self.addresses()).keys,
            Arc::unwrap_or_clone,
        )
    }

    /// Looks for keys in the folder of the configuration file too, and returns the path of the key file. It need not exist
    /// yet.
    pub(crate) fn find_key_file(&mut self, folder: &Path) -> PathBuf {
        let source = self.member_key_source().in_folder(folder);
        self.carry_keys(&source);
        source.path().unwrap_or_default()
    }

    /// Returns a warning if `key_file` names other keys than those beside the configuration file, which win.
    pub(crate) fn overruled_key_file(&self) -> Option<String> {
        let source = self.member_key_source();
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

    pub(crate) fn client_keys(&self) -> io::Result<Arc<Keyring>> {
        let Some(source) = &self.settings().keys.map(Arc::unwrap_or_clone) else {
            if let Some(lost) = compat::remembered(self.id, self.addresses()).keys.path() {
                tracing::warn!(
                    event = "keys",
                    "this client has no key, since all addresses of its configuration were replaced: call \
                     set_key_file({lost:?}) after that"
                );
            }
            return Ok(Arc::default());
        };
        let mut all = OF_CLIENTS.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, keyring| keyring.strong_count() > 0);
        if let Some(keyring) = all.get(source).and_then(Weak::upgrade) {
            return Ok(keyring);
        }
        if let Some(keyring) = source.certified_keys() {
            all.insert(source.clone(), Arc::downgrade(&keyring));
            return Ok(keyring);
        }
        if let Some(missing) = source.missing() {
            tracing::warn!(
                event = "keys",
                "this client has no key: {missing}. `synod auth export` at a member writes one"
            );
        }
        let keyring = Watch::new(source.clone(), None).start()?;
        all.insert(source.clone(), Arc::downgrade(&keyring));
        Ok(keyring)
    }

    pub(crate) fn member_keys(
        &self,
        base: &Path,
        member: &MemberConfig,
    ) -> io::Result<Arc<Keyring>> {
        let (source, mark) =
            (self.member_key_source().in_folder(base), base.join(&member.data).join(HAD_KEYS));
        if let Some(keyring) = source.certified_keys() {
            // Without its folder, the member fails later, and says why.
            let _ = File::create_new(&mark);
            return Ok(keyring);
        }
        let (name, path, missing) =
            (&member.name, source.path().unwrap_or_default(), source.missing());
        let had_keys = mark.exists() && !is_there(&path);
        let (path, shown) = (path.display(), mark.display());
        let words = match (had_keys, missing) {
            (false, None) => return Watch::new(source, Some(mark)).start(),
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
    /// The path of the key file. It stays the same once keys have been read there.
    path: PathBuf,
    /// A member's [`HAD_KEYS`]; `None` for clients.
    mark: Option<PathBuf>,
    /// The last file that could be used.
    file: Option<KeyFile>,
}

impl Watch {
    fn new(source: KeySource, mark: Option<PathBuf>) -> Self {
        Watch { source, path: PathBuf::new(), mark, file: None }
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
                let tags = if keys.is_required { "required" } else { "optional" };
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
                "{} has no valid key: {what}. See `synod auth list` at a member",
                self.path.display()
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

#[cfg(all(test, feature = "operator"))]
mod tests {
    use super::*;
    use crate::config::sample::with_key_file;
    use crate::fixtures::common::Temporary;

    fn sample() -> String {
        ClusterConfig::sample("c", 1, 7101).unwrap()
    }

    fn moved(mut config: ClusterConfig) -> ClusterConfig {
        config.members[0].leader = "127.0.0.1:1".parse().ok();
        config.members[0].acceptor = "127.0.0.1:2".parse().ok();
        config
    }

    fn needs_keys(config: &ClusterConfig, base: &Path) -> bool {
        config.member_keys(base, &config.members[0]).unwrap().read().is_required
    }

    #[test]
    fn a_member_keeps_its_keys_and_its_limit_when_all_addresses_are_replaced() {
        let folder = Temporary::new("moved-keys");
        let (path, text) = (folder.join("other.keys"), sample());
        KeyFile::draw(None).unwrap().write(&path).unwrap();
        let plain: ClusterConfig = text.parse().unwrap();
        let mut given = plain.clone();
        given.set_key_file(&path);
        given.set_store_limit(7);
        let named: ClusterConfig = with_key_file(&sample(), &path).parse().unwrap();
        let others = sample().parse::<ClusterConfig>().unwrap().members;
        let transplanted = ClusterConfig { members: others, ..given.clone() };
        assert_eq!(moved(given.clone()).store_limit(), Some(7));
        for config in [moved(given), moved(named), transplanted] {
            assert!(needs_keys(&config, &folder));
            assert!(needs_keys(&config.to_toml().parse().unwrap(), &folder));
        }
        assert!(!needs_keys(&plain, &folder) && plain.store_limit().is_none());
        assert_eq!(moved(plain).client_keys().unwrap().read().own, None);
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
        assert_eq!(config.settings().keys.unwrap().given.as_deref(), Some(Path::new(key_file)));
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
