//! Finds etcd's options among the arguments and the variables of a process.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use super::table::{self, Entry, Group, Kind};

/// The variables of a process, without the empty ones. Templates leave those behind, and etcd takes them for unset.
pub type Variables = BTreeMap<String, OsString>;

pub fn non_empty(variables: impl IntoIterator<Item = (OsString, OsString)>) -> Variables {
    let variables = variables.into_iter().filter(|(_, value)| !value.is_empty());
    variables.map(|(name, value)| (name.to_string_lossy().into_owned(), value)).collect()
}

/// An option with its value.
#[derive(Debug)]
pub struct Given {
    pub group: &'static Group,
    pub entry: &'static Entry,
    pub origin: Origin,
    pub value: OsString,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Origin {
    Flag,
    Variable,
    /// etcd's configuration file, with the key there.
    File(String),
}

impl Origin {
    pub fn in_file(key: &str) -> String {
        format!("{key} in the configuration file")
    }
}

impl Given {
    pub fn is_flag(&self) -> bool {
        self.origin == Origin::Flag
    }

    /// Returns false for an empty value, which templates leave behind. But as at etcd, one switches passwords off.
    pub fn counts(&self) -> bool {
        !self.value.is_empty() || self.entry.name == "auth-token"
    }

    /// Returns the name of the flag, the variable or the key. Messages never show a value, which may be a password.
    pub fn label(&self) -> String {
        match &self.origin {
            Origin::Flag => format!("--{}", self.entry.name),
            Origin::Variable => self.entry.variable(),
            Origin::File(key) => Origin::in_file(key),
        }
    }

    /// Returns the name of the option in etcd 3.6, where many have lost a prefix.
    pub fn name(&self) -> &'static str {
        self.entry.name.trim_prefix("experimental-")
    }
}

/// Splits arguments into etcd's flags and all others. As in Go, a flag has one dash or two, and of several with the
/// same name only the last counts.
pub fn flags(arguments: Vec<OsString>) -> Result<(Vec<Given>, Vec<OsString>), String> {
    let (mut flags, mut others) = split(arguments, |_| true)?;
    // synod has an option of this name too, whose value is an address.
    let is_address = |it: &mut Given| {
        it.name() == "metrics" && it.value.as_bytes().last().is_some_and(u8::is_ascii_digit)
    };
    for Given { value, .. } in flags.extract_if(.., is_address) {
        others.splice(..0, ["--metrics".into(), value]);
    }
    Ok((flags, others))
}

/// Splits arguments into those of etcd's flags that are wanted, and all others.
pub fn split(
    arguments: Vec<OsString>,
    is_wanted: fn(&Entry) -> bool,
) -> Result<(Vec<Given>, Vec<OsString>), String> {
    let mut flags: Vec<Given> = Vec::new();
    let mut others = Vec::new();
    let mut arguments = arguments.into_iter().peekable();
    while let Some(argument) = arguments.next() {
        if argument == "--" {
            others.push(argument);
            others.extend(arguments);
            break;
        }
        let Some((group, entry, attached)) =
            flag(&argument).filter(|(_, entry, _)| is_wanted(entry))
        else {
            others.push(argument);
            continue;
        };
        let missing = || format!("--{} needs a value", entry.name);
        let value = match (attached, &entry.kind) {
            (Some(value), Kind::Switch(_)) if value.is_empty() => return Err(missing()),
            (Some(value), _) => value.to_owned(),
            (None, Kind::Switch(_)) => "true".into(),
            // After `--name $UNSET`, the next flag would otherwise be lost.
            (None, _) => arguments
                .next_if(|next| !next.as_bytes().starts_with(b"--") && flag(next).is_none())
                .ok_or_else(missing)?,
        };
        let given = Given { group, entry, origin: Origin::Flag, value };
        flags.retain(|earlier| earlier.name() != given.name());
        flags.push(given);
    }
    Ok((flags, others))
}

/// Returns the option that an argument names, and the value after its `=`.
fn flag(argument: &OsStr) -> Option<(&'static Group, &'static Entry, Option<&OsStr>)> {
    let bytes = argument.as_bytes();
    let bytes = bytes.strip_prefix(b"--").or_else(|| bytes.strip_prefix(b"-"))?;
    let mut parts = bytes.splitn(2, |byte| *byte == b'=');
    let name = parts.next()?;
    let (group, entry) = table::entries().find(|(_, entry)| entry.name.as_bytes() == name)?;
    Some((group, entry, parts.next().map(OsStr::from_bytes)))
}

/// Returns etcd's options among the variables, in the order of the table.
pub fn variables(all: &Variables) -> impl Iterator<Item = Given> {
    table::entries().filter_map(|(group, entry)| {
        let value = all.get(&entry.variable())?.clone();
        Some(Given { group, entry, origin: Origin::Variable, value })
    })
}

/// Returns a warning for each variable that looks like an option of etcd, and is none.
pub fn unknown_variables(all: &Variables) -> Vec<String> {
    let mut warnings = Vec::new();
    let known: Vec<String> = table::entries().map(|(_, entry)| entry.variable()).collect();
    for (name, value) in all {
        let upper = name.trim_start_matches('\u{feff}').to_ascii_uppercase();
        let meant = upper.trim_prefix("SYNOD_");
        if !meant.starts_with("ETCD_") || known.contains(name) || is_of_service(name, value) {
            continue;
        }
        let shown = name.escape_debug();
        warnings.push(match nearest(meant, known.iter().map(String::as_str)) {
            Some(known) => format!("the variable {shown} has no effect; did you mean {known}?"),
            None => format!("the variable {shown} has no effect: there is no such option"),
        });
    }
    warnings
}

/// Returns the known name that was probably meant.
pub fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let (distance, nearest) =
        known.map(|known| (strsim::osa_distance(name, known), known)).min()?;
    // Short names are all close to each other.
    (distance <= name.len() / 8).then_some(nearest)
}

/// Returns true for the variables that Kubernetes sets for a service with a name such as `etcd` or `etcd-client`.
fn is_of_service(name: &str, value: &OsStr) -> bool {
    let has_port_number = name
        .split_once("_PORT_")
        .is_some_and(|(_, rest)| rest.starts_with(|letter: char| letter.is_ascii_digit()));
    let is_url = value.as_bytes().starts_with(b"tcp://") || value.as_bytes().starts_with(b"udp://");
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || has_port_number
        || (name.ends_with("_PORT") && is_url)
}
