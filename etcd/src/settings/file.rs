//! Reads etcd's configuration file, which is YAML.
//!
//! Most keys are the names of flags. The parser's events are used in place of its tree, because a value must stay the text
//! that it is: a name such as `007` is no number.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::path::Path;

use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

use super::given::{Given, Origin, nearest};
use super::go;
use super::table::{self, Kind};

const MAX_BYTES: u64 = 1 << 20;
/// The memory that aliases may add, in bytes.
const MAX_REPEATED: usize = 1 << 20;
/// The most merged mappings within each other.
const MAX_MERGES: u32 = 16;

/// The keys whose flag has another name than the rule of their section gives.
const RENAMED: [(&str, &str); 7] = [
    ("client-transport-security.allowed-cn", "client-cert-allowed-cn"),
    ("client-transport-security.allowed-hostname", "client-cert-allowed-hostname"),
    ("peer-transport-security.allowed-hostname", "peer-cert-allowed-hostname"),
    ("peer-transport-security.allowed-cn", "peer-cert-allowed-cn"),
    ("experimental-snapshot-catch-up-entries", "experimental-snapshot-catchup-entries"),
    ("socket-options.reuse-port", "socket-reuse-port"),
    ("socket-options.reuse-address", "socket-reuse-address"),
];

/// The keys that have keys of their own, and what the names of their flags begin with.
const SECTIONS: [(&str, &str); 4] = [
    ("client-transport-security", ""),
    ("peer-transport-security", "peer-"),
    ("socket-options", "socket-"),
    ("discovery-config", ""),
];

#[derive(Debug, Default)]
pub struct Contents {
    pub options: Vec<Given>,
    pub warnings: Vec<String>,
}

pub fn read(path: &Path) -> Result<Contents, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|why| format!("cannot read it: {why}"))?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err("it has more than 1 MiB".into());
    }
    parse(&bytes)
}

pub fn parse(bytes: &[u8]) -> Result<Contents, String> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed {
        return Err(
            "it is neither UTF-8 nor UTF-16 with a byte-order mark: save it as UTF-8".into()
        );
    }
    // The parser would take this letter for the end of the file.
    if text.contains('\0') {
        return Err("it has null bytes: save it as UTF-8".into());
    }
    let events = events_of(&text)?.into_iter();
    let mut reader = Reader { events, line: 1, merges: 0, contents: Contents::default() };
    let mut has_settings = false;
    loop {
        match reader.next() {
            Event::StreamEnd => return Ok(reader.contents),
            Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {}
            Event::Scalar(text, style, ..) if is_null(&text, style) => {}
            _ if has_settings => {
                return Err(reader.error("a second document begins, which etcd would not read"));
            }
            Event::MappingStart(..) => {
                has_settings = true;
                reader.read_keys(None)?;
            }
            _ => return Err(reader.error("settings are written as `name: value`")),
        }
    }
}

/// Returns each event with its line. An alias is replaced by the events of its anchor.
fn events_of(text: &str) -> Result<Vec<(Event, usize)>, String> {
    let mut parser = Parser::new_from_str(text);
    let mut events: Vec<(Event, usize)> = Vec::new();
    let mut anchors: BTreeMap<usize, Range<usize>> = BTreeMap::new();
    let mut open = Vec::new();
    let mut repeated = 0;
    loop {
        let (event, place) = parser
            .next_token()
            .map_err(|why| format!("line {}: {}", why.marker().line(), why.info()))?;
        let line = place.line();
        match event {
            Event::Alias(anchor) => {
                let parts = anchors.get(&anchor).cloned();
                let parts =
                    parts.ok_or(format!("line {line}: an alias is within its own anchor"))?;
                for (part, _) in &events[parts.clone()] {
                    repeated += size_of::<Event>()
                        + if let Event::Scalar(text, ..) = part { text.len() } else { 0 };
                }
                if repeated > MAX_REPEATED {
                    return Err(format!("line {line}: aliases repeat more than 1 MiB"));
                }
                events.extend_from_within(parts);
                continue;
            }
            Event::Scalar(_, _, anchor, _) => {
                anchors.insert(anchor, events.len()..events.len() + 1);
            }
            Event::MappingStart(anchor, _) | Event::SequenceStart(anchor, _) => {
                open.push((anchor, events.len()));
            }
            Event::MappingEnd | Event::SequenceEnd => {
                anchors.extend(open.pop().map(|(anchor, start)| (anchor, start..events.len() + 1)));
            }
            Event::StreamEnd => return Ok(events),
            _ => {}
        }
        events.push((event, line));
    }
}

/// Returns the whole number that YAML 1.1 reads in this text. Helm writes large ones as `8.589934592e+09`.
fn whole_number(text: &str) -> Option<i128> {
    let float = || text.replace('_', "").parse::<f64>().ok().filter(|it| it.fract() == 0.0);
    go::integer(text).ok().or_else(|| Some(float()? as i128))
}

fn is_null(text: &str, style: TScalarStyle) -> bool {
    style == TScalarStyle::Plain && matches!(text, "" | "~" | "null" | "Null" | "NULL")
}

struct Reader {
    events: std::vec::IntoIter<(Event, usize)>,
    /// The line of the last event.
    line: usize,
    /// The merged mappings that are being read.
    merges: u32,
    contents: Contents,
}

impl Reader {
    fn next(&mut self) -> Event {
        let (event, line) = self.events.next().unwrap_or((Event::StreamEnd, self.line));
        self.line = line;
        event
    }

    fn error(&self, why: &str) -> String {
        format!("line {}: {why}", self.line)
    }

    /// Reads the rest of a mapping: the whole file, or one of the [`SECTIONS`].
    fn read_keys(&mut self, section: Option<(&str, &str)>) -> Result<(), String> {
        loop {
            let key = match self.next() {
                Event::MappingEnd => return Ok(()),
                // As at etcd, the case of a key does not matter.
                Event::Scalar(key, ..) => key.to_lowercase(),
                _ => return Err(self.error("the name of a setting must be text")),
            };
            let value = self.next();
            if key == "<<" {
                self.merge(section, value)?;
                continue;
            }
            let inner = SECTIONS.into_iter().find(|(name, _)| section.is_none() && *name == key);
            match (inner, section) {
                (Some(_), _) if matches!(value, Event::MappingStart(..)) => {
                    self.read_keys(inner)?
                }
                (Some(_), _) if self.read_value(value.clone())?.is_empty() => {}
                (Some(_), _) => {
                    return Err(self.error(&format!("{key} must have settings below it")));
                }
                (None, Some((name, prefix))) => {
                    self.read_setting(format!("{name}.{key}"), &format!("{prefix}{key}"), value)?
                }
                (None, None) => self.read_setting(key.clone(), &key, value)?,
            }
        }
    }

    /// Reads the value of the key `<<`, whose keys count as those of the mapping around it.
    fn merge(&mut self, section: Option<(&str, &str)>, first: Event) -> Result<(), String> {
        if !matches!(first, Event::MappingStart(..)) || self.merges == MAX_MERGES {
            return Err(self.error("these keys cannot be merged: write them out"));
        }
        self.merges += 1;
        self.read_keys(section)?;
        self.merges -= 1;
        Ok(())
    }

    /// Reads the value of a key, which begins with the event `first`.
    fn read_setting(&mut self, key: String, flag: &str, first: Event) -> Result<(), String> {
        let flag =
            RENAMED.iter().find(|(renamed, _)| *renamed == key).map_or(flag, |(_, flag)| flag);
        // etcd reads this only in the section for peers. Here it would admit more of them.
        let is_misplaced = flag.ends_with("skip-client-san-verification") && !key.contains('.');
        let found = table::entries().find(|(_, entry)| entry.name == flag && !is_misplaced);
        let Some((group, entry)) = found else { return self.on_unknown(&key, first) };
        if flag == "auth-token"
            && matches!(&first, Event::Scalar(text, style, ..) if is_null(text, *style))
        {
            // At etcd, null leaves the default, while an empty text switches passwords off.
            return Ok(());
        }
        let is_plain = matches!(first, Event::Scalar(_, TScalarStyle::Plain, ..));
        let text = self.read_value(first)?;
        let value =
            match (&entry.kind, &*text.to_lowercase(), whole_number(&text).filter(|_| is_plain)) {
                // etcd reads YAML 1.1, which has more words for booleans than Go's flags.
                (Kind::Switch(_), "y" | "yes" | "on", _) => "true".into(),
                (Kind::Switch(_), "n" | "no" | "off", _) => "false".into(),
                (Kind::Number, _, Some(number)) => number.to_string(),
                (Kind::Duration, _, Some(number)) => format!("{number}ns"),
                _ => text,
            };
        let option = Given { group, entry, origin: Origin::File(key), value: value.into() };
        let Contents { options, warnings } = &mut self.contents;
        if let Some(place) = options.iter().position(|earlier| earlier.name() == option.name()) {
            let earlier = options.remove(place);
            if earlier.value != option.value {
                warnings.push(format!(
                    "{} has no effect: line {} overrules it",
                    earlier.label(),
                    self.line
                ));
            }
        }
        options.push(option);
        Ok(())
    }

    fn on_unknown(&mut self, key: &str, first: Event) -> Result<(), String> {
        if key == "clienttlsinfo" || key == "peertlsinfo" {
            let why = "etcd takes checks of certificates from this key, by accident. Write them as the keys of their flags";
            return Err(self.error(why));
        }
        self.skip(first)?;
        // A few show that this is the wrong file, and each takes a search.
        if self.contents.warnings.len() >= 100 {
            return Err(
                self.error("over a hundred settings have no effect: is this a file of etcd?")
            );
        }
        let name: String = key.rsplit('.').next().unwrap_or(key).chars().take(100).collect();
        let flags = table::entries().map(|(_, entry)| entry.name);
        let hint = match nearest(&name, flags.chain(SECTIONS.map(|(name, _)| name))) {
            Some(known) if known != name => format!("; did you mean {known}?"),
            _ => ": there is no such setting".to_owned(),
        };
        let shown: String = key.escape_debug().take(100).collect();
        self.contents.warnings.push(format!("{} has no effect{hint}", Origin::in_file(&shown)));
        Ok(())
    }

    /// Reads a value as a flag would have it: a list is joined by commas, and null is empty.
    fn read_value(&mut self, first: Event) -> Result<String, String> {
        if !matches!(first, Event::SequenceStart(..)) {
            return self.text_of(first);
        }
        let mut items = Vec::new();
        loop {
            match self.next() {
                Event::SequenceEnd => return Ok(items.join(",")),
                item => items.push(self.text_of(item)?),
            }
        }
    }

    fn text_of(&self, event: Event) -> Result<String, String> {
        match event {
            Event::Scalar(text, style, ..) if is_null(&text, style) => Ok(String::new()),
            Event::Scalar(text, ..) => Ok(text.trim_end_matches('\n').to_owned()),
            _ => Err(self.error("the value must be text, or a list of texts")),
        }
    }

    fn skip(&mut self, first: Event) -> Result<(), String> {
        let mut event = first;
        let mut depth = 0_usize;
        loop {
            match event {
                Event::MappingStart(..) | Event::SequenceStart(..) => depth += 1,
                Event::MappingEnd | Event::SequenceEnd => depth = depth.saturating_sub(1),
                Event::StreamEnd => return Err(self.error("the file ends within a value")),
                _ => {}
            }
            if depth == 0 {
                return Ok(());
            }
            event = self.next();
        }
    }
}
