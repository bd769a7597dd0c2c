//! Imports point one way. The tests follow them through other files, so nothing is reached by a detour.

use std::collections::{BTreeMap, BTreeSet};

use super::house::{code, root, sources};

/// From the bottom to the top. A part imports only parts in earlier rows.
const LAYERS: &[&[&str]] = &[
    &["advice", "bounded", "codec", "queue_map", "system", "table", "text", "web", "proof"],
    &["paxos", "read_ahead", "tcp", "model::checker"],
    &["machine", "env"],
    &["membership", "model::paxos"],
    &["wire", "model::explorer"],
    &["storage", "net"],
    &["status", "compat"],
    &["host", "config"],
    &["client"],
    &["member"],
    &["load", "gateway"],
    &["demo", "model::lab"],
    &["model::simulation"],
    &["cli"],
    &["model::commands"],
];

/// The only imports of checks in the product: the command line has their commands, and the option `--faults`.
const EXCEPTIONS: [&str; 2] =
    ["cli imports model::commands", "cli::node imports model::lab::member"];

const SERVICES: &[&str] = &[
    "host::admission",
    "host::campaigns",
    "host::clients",
    "host::digests",
    "host::divergence",
    "host::gossip",
    "host::readers",
    "host::replication",
    "host::snapshots",
    "host::submitter",
    "host::telemetry",
];

/// The modules that each module names.
struct Imports(BTreeMap<String, BTreeSet<String>>);

fn is_in(module: &str, part: &str) -> bool {
    module.strip_prefix(part).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

/// Spells out the paths at the start of a text: `a::{b, c::d}` gives `a::b` and `a::c::d`.
fn paths(text: &mut &str) -> Vec<String> {
    let end = text.find(|c: char| !c.is_alphanumeric() && !"_:".contains(c)).unwrap_or(text.len());
    let head;
    (head, *text) = text.split_at(end);
    let mut all = Vec::new();
    while let Some(rest) = text.strip_prefix(['{', ',']).filter(|_| head.ends_with("::")) {
        *text = rest.trim_start();
        all.extend(paths(text).into_iter().map(|tail| format!("{head}{tail}")));
        *text = text.trim_start_matches(|c| c != ',' && c != '}');
    }
    if all.is_empty() {
        return vec![head.to_owned()];
    }
    *text = text.trim_prefix('}');
    all
}

impl Imports {
    fn of_project() -> Self {
        let module = |(path, text): (std::path::PathBuf, String)| {
            let path = path.strip_prefix(root()).unwrap().with_extension("");
            let path = path.to_str().unwrap().replace('/', "::").replace("proofs", "proof");
            (path.trim_start_matches("src::").trim_end_matches("::mod").to_owned(), code(&text))
        };
        let mut files: BTreeMap<_, _> =
            sources(&["src", "model", "proofs"]).into_iter().map(module).collect();
        let outside = ["lib", "main", "internals", "types", "model", "host::admission::system"];
        let is_test = |name: &str| name.contains("::tests") || name.starts_with("proof::pump");
        files.retain(|name, _| !outside.contains(&&**name) && !is_test(name));
        Imports::of(&files)
    }

    fn of(files: &BTreeMap<String, String>) -> Self {
        let named = |(module, code): (&String, &String)| {
            let starts =
                ["crate::", "super::", "self::"].iter().flat_map(|it| code.match_indices(it));
            let starts = starts.filter(|(at, _)| {
                !code[..*at].ends_with(|c: char| c == ':' || c.is_alphanumeric())
            });
            let file = |path: String| {
                let mut at: Vec<&str> = module.split("::").collect();
                for step in path.split("::") {
                    match step {
                        "crate" => at.clear(),
                        "super" => drop(at.pop()),
                        "self" | "" => {}
                        name => at.push(name),
                    }
                }
                // What no file has comes from the crate's root, which has everything.
                let mut prefixes = (1..=at.len()).rev().map(|length| at[..length].join("::"));
                prefixes
                    .find(|it| files.contains_key(it))
                    .unwrap_or_else(|| panic!("{module} imports {path}"))
            };
            (module.clone(), starts.flat_map(|(at, _)| paths(&mut &code[at..])).map(file).collect())
        };
        Imports(files.iter().map(named).collect())
    }

    /// All modules that the modules of a part name, or that those name, and so on.
    fn reached_from(&self, part: &str) -> BTreeSet<&str> {
        let mut open: Vec<&String> = self.0.keys().filter(|it| is_in(it, part)).collect();
        assert!(!open.is_empty(), "there is no {part}");
        let mut reached = BTreeSet::new();
        while let Some(module) = open.pop() {
            open.extend(self.0[module].iter().filter(|it| reached.insert(it.as_str())));
        }
        reached
    }

    fn reaches(&self, part: &str, other: &str) -> bool {
        self.reached_from(part).iter().any(|module| is_in(module, other))
    }
}

/// The row and the name of the part to which a module belongs.
fn layer(module: &str) -> (usize, &'static str) {
    let parts =
        LAYERS.iter().enumerate().flat_map(|(row, parts)| parts.iter().map(move |it| (row, *it)));
    let own = parts.filter(|(_, part)| is_in(module, part)).max_by_key(|(_, part)| part.len());
    own.unwrap_or_else(|| panic!("{module} is in no layer"))
}

#[test]
fn each_folder_imports_only_lower_ones() {
    let is_check = |module: &str| is_in(module, "model") || is_in(module, "proof");
    let mut upwards = Vec::new();
    for (module, imports) in &Imports::of_project().0 {
        let is_below = |other: &&String| {
            let (own, below) = (layer(module), layer(other));
            (own == below || below.0 < own.0) && (is_check(module) || !is_check(other))
        };
        upwards.extend(
            imports.iter().filter(|it| !is_below(it)).map(|it| format!("{module} imports {it}")),
        );
    }
    assert_eq!(upwards, EXCEPTIONS);
}

#[test]
fn a_service_knows_neither_another_nor_the_host() {
    let imports = Imports::of_project();
    for &service in SERVICES {
        for other in
            SERVICES.iter().copied().chain(["host::core", "host::inbound", "host::outbound"])
        {
            assert!(
                other == service || !imports.reaches(service, other),
                "{service} reaches {other}"
            );
        }
    }
    assert!(SERVICES.iter().all(
        |service| imports.reaches("host::services", service) || service.ends_with("telemetry")
    ));
}

#[test]
fn the_checker_knows_no_paxos() {
    let imports = Imports::of_project();
    assert!(
        !imports.reaches("model::checker", "paxos") && !imports.reaches("model::checker", "proof")
    );
    assert!(imports.reaches("model::explorer", "proof"));
}

#[test]
fn imports_are_followed_through_other_files() {
    let files = [
        ("a", "use crate::{b::{self, One as Two}, c::{d::Three}};"),
        ("b", ""),
        ("c::d", "fn f() { super::e::g(); }"),
        ("c::e", "pub use super::super::z::*;"),
        ("z", ""),
    ];
    let imports = Imports::of(&files.map(|(name, code)| (name.to_owned(), code.to_owned())).into());
    assert_eq!(imports.reached_from("a"), ["b", "c::d", "c::e", "z"].into());
}
