//! Founds a cluster: an empty one, one with a restored snapshot, or one with the state on this member's disk.

use std::fmt::Write;

use synod::{ClusterConfig, ClusterId, Member, RescueError, Rescued};

use super::ask::{self, Failure, Identity};
use super::folder::{Folder, MemberName, NEW_FOUNDER, OF_CLUSTER, Saved};
use super::founder_name;
use super::options::InitialCluster;
use super::start::{Start, address_of};
use crate::Error;
use crate::database::{self, restored::Restored};
use crate::store::Machine;
use crate::url::Url;

impl Start<'_> {
    /// Returns this member's name among the founders, and these.
    fn founders(&self, restored: Option<&Restored>) -> Result<(String, InitialCluster), Error> {
        let (name, members) = match restored {
            Some(restored) => (&restored.name, Some(&restored.members)),
            None => (&self.options.name, self.options.initial_cluster.as_ref()),
        };
        let alone = || self.alone(name);
        // As at etcd, the flag drops the other members of a restored folder, and does nothing in an empty one.
        let members = members.filter(|_| !(self.is_forced && restored.is_some()));
        let members = members.cloned().unwrap_or_else(alone);
        members.check_place(name, &self.own_urls[0])?;
        Ok((name.clone(), if members.0.len() == 1 { alone() } else { members }))
    }

    fn alone(&self, name: &str) -> InitialCluster {
        InitialCluster([(name.to_owned(), self.own_urls.clone())].into())
    }

    /// Returns the configuration that all founders arrive at.
    fn founding_config(
        &self,
        token: &str,
        members: &InitialCluster,
    ) -> Result<ClusterConfig, Error> {
        let mut tables = String::new();
        let mut seed = format!("{token}\n");
        for (etcd_name, urls) in &members.0 {
            let name = founder_name(etcd_name);
            let address = address_of(&urls[0])?;
            writeln!(seed, "{name} {address}")?;
            writeln!(tables, "[[member]]\nname = '{name}'\ndata = 'data/{name}'\nbind = '::'")?;
            writeln!(tables, "leader = '{address}'\nacceptor = '{address}'")?;
        }
        // A lone founder can ask nobody whether it has lost its disk. So it never takes the id of an earlier cluster,
        // whose later members would follow its empty log.
        let id = if members.0.len() == 1 {
            ClusterId::draw()?
        } else {
            ClusterId::derive(seed.as_bytes())
        };
        let text = format!("cluster = 'etcd'\nid = '{id}'\n{tables}[timing]\nresend = 100\n");
        text.parse()
            .map_err(|why: synod::ConfigError| format!("the peer URLs: {}", why.what).into())
    }

    pub(super) fn found(&self, folder: &Folder, restored: Option<&Restored>) -> Result<(), Error> {
        let (etcd_name, members) = self.founders(restored)?;
        let name = founder_name(&etcd_name);
        let others = self.others(&etcd_name, &members)?;
        let token = match restored {
            Some(restored) => format!("restored {:x}", restored.cluster_id),
            None => format!("token {}", self.options.initial_cluster_token),
        };
        let mut config = self.founding_config(&token, &members)?;
        config.with_member(self.own_config(&name, &others)?).map_err(|why| why.what)?;
        if let Some(restored) = restored {
            (self.tell)(&format!("imports {}", restored.database.display()));
            if database::may_be_stale(&restored.database) {
                (self.tell)(database::STALE);
            }
            config.begin_with(folder.path(), restored.load(self.tell)?)?;
        }
        for (url, answer) in ask::identify_all(&others, self.certificates.as_ref()) {
            match answer {
                Ok(peer) => self.may_found(&name, &config, (&url, &peer), restored.is_some())?,
                Err(Failure::Unreachable(_)) => {}
                Err(why) => (self.tell)(&format!("{url}: {why}")),
            }
        }
        Member::create(&config, folder.path(), &name)?;
        let is_meant = !others.is_empty() || restored.is_some() || self.is_forced;
        let founding = if is_meant { OF_CLUSTER } else { NEW_FOUNDER };
        let saved = Saved { names: names(&members), founding, ..self.saved(name, &others) };
        folder.save_config(&config)?;
        Ok(folder.save(&saved)?)
    }

    /// Fails if a running peer shows that this member must not found the cluster.
    fn may_found(
        &self,
        name: &String,
        config: &ClusterConfig,
        (url, peer): (&Url, &Identity),
        is_restored: bool,
    ) -> Result<(), String> {
        let begins = config.begins.map(|digest| digest.to_string()).unwrap_or_default();
        let has_run = peer.started.contains(name)
            || !(peer.members.is_empty() || peer.members.contains(name));
        let why = if peer.cluster_id != config.id.to_string() {
            "belongs to another cluster. Founders need the same --initial-cluster and --initial-cluster-token"
        } else if has_run {
            "remembers that this member has run before, and its data is not here"
        } else if peer.begins != begins {
            return Err(format!(
                "{url} has begun with other data: restore the same snapshot for all founders"
            ));
        } else {
            return Ok(());
        };
        if is_restored {
            return Err(format!(
                "{url} {why}. Stop all members, and restore the same snapshot for each, before you start any"
            ));
        }
        Err(format!("{url} {why}. {}", self.way_back(std::slice::from_ref(url))))
    }

    /// Founds a cluster of one with the state on the disk of the stopped member in `old`.
    pub(super) fn recover(&self, folder: &Folder, old: &Folder) -> Result<(), Error> {
        let old_config = old.load_config()?;
        let machine = Machine::on_disk();
        let rescued = Rescued::read(&old_config, old.path(), &old.load()?.name, &machine, true);
        let rescued = rescued.map_err(|why| match why {
            RescueError::Member(why) => format!("--force-new-cluster cannot read the disk: {why}"),
            why => format!("--force-new-cluster is refused: {why}"),
        })?;
        if let Some(why) = &rescued.partial {
            (self.tell)(&format!("--force-new-cluster takes what the disk has, although {why}"));
        }
        let members = self.alone(&self.options.name);
        let name = founder_name(&self.options.name);
        let mut config = self.founding_config("", &members)?;
        config.limits = old_config.limits.clone();
        if let Some(bytes) = old_config.store_limit() {
            config.set_store_limit(bytes);
        }
        let revision = rescued.begin(&mut config, folder.path())?.unwrap_or_default();
        Member::create(&config, folder.path(), &name)?;
        folder.save_config(&config)?;
        folder.save(&Saved { names: names(&members), ..self.saved(name, &[]) })?;
        (self.tell)(&format!(
            "founds a new cluster of one, which lacks what the others have decided without this member. The \
             revision goes on at {revision}"
        ));
        Ok(())
    }
}

fn names(founders: &InitialCluster) -> Vec<MemberName> {
    let names = founders.0.keys();
    let names =
        names.map(|name| MemberName { of_synod: founder_name(name), of_etcd: name.clone() });
    names.filter(|name| name.of_synod != name.of_etcd).collect()
}
