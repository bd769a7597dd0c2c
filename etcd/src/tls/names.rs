//! The alternative names of a certificate, and the constraints that an authority puts on them (RFC 5280, 4.2.1.10).

use std::net::IpAddr;

use tokio_rustls::rustls::pki_types::ServerName;
use x509_parser::extensions::GeneralName;

/// The kinds of names that etcd knows. Hosts are in lower case.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Names {
    pub hosts: Vec<String>,
    /// Each has 4 or 16 bytes. In a constraint, a mask of as many follows.
    addresses: Vec<Vec<u8>>,
    mailboxes: Vec<String>,
    uris: Vec<String>,
    /// True if there are names of other kinds too.
    pub has_unknown: bool,
}

impl Names {
    /// Returns `None` if one is malformed.
    pub fn of<'a>(all: impl IntoIterator<Item = &'a GeneralName<'a>>) -> Option<Self> {
        let mut names = Names::default();
        for name in all {
            match name {
                GeneralName::DNSName(host) => names.hosts.push(host.to_ascii_lowercase()),
                GeneralName::IPAddress(bytes) => names.addresses.push(bytes.to_vec()),
                GeneralName::RFC822Name(mailbox) => names.mailboxes.push((*mailbox).to_owned()),
                GeneralName::URI(uri) => names.uris.push(uri.to_ascii_lowercase()),
                GeneralName::Invalid(..) => return None,
                _ => names.has_unknown = true,
            }
        }
        let mut texts = names.hosts.iter().chain(&names.mailboxes).chain(&names.uris);
        texts.all(|text| text.is_ascii()).then_some(names)
    }

    pub fn has_machine(&self) -> bool {
        !self.hosts.is_empty() || !self.addresses.is_empty()
    }

    pub fn count(&self) -> usize {
        self.hosts.len() + self.addresses.len() + self.mailboxes.len() + self.uris.len()
    }

    /// Returns true if a certificate with these names is valid for this host or address.
    pub fn cover(&self, name: &ServerName<'_>) -> bool {
        let name = name.to_str().to_ascii_lowercase();
        if let Ok(address) = name.parse::<IpAddr>() {
            return self
                .addresses
                .iter()
                .any(|own| address_of(own) == Some(address.to_canonical()));
        }
        self.hosts.iter().any(|pattern| matches(pattern, name.trim_suffix('.')))
    }
}

fn address_of(bytes: &[u8]) -> Option<IpAddr> {
    let ipv4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    Some(ipv4.or(<[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_canonical())
}

/// A wildcard stands for one label, also before a single other one, as in `*.etcd`.
fn matches(pattern: &str, host: &str) -> bool {
    match pattern.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest == domain),
        None => pattern == host,
    }
}

/// The names that certificates below an authority may have. Without a permitted name of some kind, all of that kind are.
#[derive(Debug, Default)]
pub struct Constraints {
    pub permitted: Names,
    pub excluded: Names,
}

impl Constraints {
    pub fn count(&self) -> usize {
        self.permitted.count() + self.excluded.count()
    }

    /// Returns a name that is not allowed.
    pub fn violation(&self, names: &Names) -> Option<String> {
        let host = names.hosts.iter().find(|host| {
            let may_be_excluded = self.excluded.hosts.iter().any(|other| matches(host, other));
            may_be_excluded
                || !self.allow(|names| &names.hosts, |domain| Some(is_in_domain(host, domain)))
        });
        let mailbox = names.mailboxes.iter().find(|mailbox| {
            !self.allow(|names| &names.mailboxes, |other| is_mailbox_in(mailbox, other))
        });
        let uri = names.uris.iter().find(|uri| {
            let host = host_of(uri);
            !self.allow(|names| &names.uris, |domain| Some(is_in_domain(host.as_ref()?, domain)))
        });
        let address = names.addresses.iter().find(|address| {
            !self.allow(|names| &names.addresses, |network| is_in_network(address, network))
        });
        let shown =
            |bytes: &Vec<u8>| address_of(bytes).map(|it| it.to_string()).unwrap_or_default();
        host.or(mailbox).or(uri).cloned().or(address.map(shown))
    }

    /// Checks one name against the constraints of its kind. `is_within` returns `None` if the two cannot be compared.
    fn allow<T>(
        &self,
        kind: fn(&Names) -> &Vec<T>,
        is_within: impl Fn(&T) -> Option<bool>,
    ) -> bool {
        let permitted = kind(&self.permitted);
        (permitted.is_empty() || permitted.iter().any(|it| is_within(it) == Some(true)))
            && kind(&self.excluded).iter().all(|it| is_within(it) == Some(false))
    }
}

/// A domain that begins with a dot has only the hosts below it.
fn is_in_domain(host: &str, domain: &str) -> bool {
    let Some(before) = host.trim_suffix('.').strip_suffix(domain) else { return false };
    domain.is_empty() || domain.starts_with('.') || before.is_empty() || before.ends_with('.')
}

/// The constraint is a mailbox or a domain.
fn is_mailbox_in(mailbox: &str, constraint: &str) -> Option<bool> {
    // Quotes and escapes give a mailbox further spellings.
    let (user, host) = mailbox.rsplit_once('@').filter(|_| !mailbox.contains(['"', '\\']))?;
    Some(match constraint.rsplit_once('@') {
        Some((other_user, other_host)) => {
            user == other_user && host.eq_ignore_ascii_case(other_host)
        }
        None => is_in_domain(&host.to_ascii_lowercase(), &constraint.to_ascii_lowercase()),
    })
}

/// Returns `None` if the URI has an address in the place of a host, or neither.
fn host_of(uri: &str) -> Option<String> {
    let uri: hyper::Uri = uri.parse().ok()?;
    let host = uri.scheme().and(uri.host())?;
    (!host.starts_with('[') && host.parse::<IpAddr>().is_err()).then(|| host.to_owned())
}

fn is_in_network(address: &[u8], network: &[u8]) -> Option<bool> {
    address_of(address)?;
    let (base, mask) = network.split_at(network.len() / 2);
    address_of(base)?;
    let mut bytes = address.iter().zip(base).zip(mask);
    Some(address.len() == base.len() && bytes.all(|((own, base), mask)| (own ^ base) & mask == 0))
}
