//! Imports within the crate `synod` point one way. The tests follow them through other files, so nothing is reached by
//! a detour. Between crates, Cargo sees to that.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::house::{code, is_test, root, sources};

/// From the bottom to the top. A part imports only parts in earlier rows.
const LAYERS: &[&[&str]] = &[
    &["advice", "bounded", "system", "web"],
    &["tcp"],
    &["env"],
    &["membership"],
    &["wire"],
    &["storage", "net"],
    &["status"],
    &["host", "config"],
    &["client"],
    &["member", "typed"],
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
    "host::membership::admission",
    "host::liveness::timeouts",
    "host::clients",
    "host::machine::digests",
    "host::machine::divergence",
    "host::membership::gossip",
    "host::machine::readers",
    "host::peers",
    "host::machine::snapshots",
    "host::machine::submitter",
    "host::telemetry",
];

/// The modules that each module names.
struct Imports(BTreeMap<String, BTreeSet<String>>);

/// False for the files of the other crates, which lie among those of `synod`.
fn is_of_synod(file: &Path) -> bool {
    file.ancestors().find(|folder| folder.join("Cargo.toml").exists()) == Some(root())
}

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
            let path = path.to_str().unwrap().replace('/', "::");
            (path.trim_start_matches("src::").trim_end_matches("::mod").to_owned(), code(&text))
        };
        let mut files = sources(&["src", "model"]);
        files.retain(|(path, _)| is_of_synod(path) && !is_test(path));
        let mut files: BTreeMap<_, _> = files.into_iter().map(module).collect();
        files.retain(|name, _| !["lib", "main", "internals", "types", "model"].contains(&&**name));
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
    let is_check = |module: &str| is_in(module, "model");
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
    assert!(SERVICES.iter().all(|service| imports.reaches("host::prepared", service)
        || imports.reaches("host::liveness", service)));
}

/// Only the list of public names has the crates of the checks.
#[test]
fn the_product_imports_no_crate_of_the_checks() {
    let mut importers = BTreeSet::new();
    for (path, text) in sources(&["src"]) {
        let code = code(&text);
        let names = |name: &str| code.contains(name);
        if !is_test(&path)
            && ["synod_checker", "synod_proofs", "synod_systems"].into_iter().any(names)
        {
            importers.insert(path);
        }
    }
    assert_eq!(importers, ["src/lib.rs", "src/types.rs"].map(|file| root().join(file)).into());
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
