//! Reads files of certificates, keys and revocation lists. A file is read whole, or refused.
//!
//! Parsers of PEM skip what they do not recognise. Here that could be a revocation list, so every part is accounted for.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_rustls::rustls::pki_types::pem::{self, PemObject, SectionKind};
use x509_parser::asn1_rs::{Any, FromDer};

/// The size of the largest file, in bytes.
const MAX_FILE: u64 = 256 << 20;
/// The first byte of a certificate, a key or a list in DER.
const SEQUENCE: u8 = 0x30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Certificate,
    PrivateKey,
    RevocationList,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Kind::Certificate => "certificate",
            Kind::PrivateKey => "private key",
            Kind::RevocationList => "list of revoked certificates",
        }
    }
}

/// A certificate, a key or a list.
#[derive(Debug, PartialEq, Eq)]
pub struct Object {
    pub kind: Kind,
    pub der: Vec<u8>,
}

#[derive(PartialEq, Eq)]
pub struct File {
    path: PathBuf,
    bytes: Vec<u8>,
}

impl File {
    pub fn read(path: &Path) -> Result<Self, String> {
        let mut bytes = Vec::new();
        fs::File::open(path)
            .and_then(|file| file.take(MAX_FILE + 1).read_to_end(&mut bytes))
            .map_err(|why| format!("cannot read {}: {why}", path.display()))?;
        if bytes.len() as u64 > MAX_FILE {
            return Err(format!("{} has more than {} MiB", path.display(), MAX_FILE >> 20));
        }
        Ok(File { path: path.to_owned(), bytes })
    }

    /// Puts the file's name before a message.
    pub fn error(&self, why: impl std::fmt::Display) -> String {
        format!("{}: {why}", self.path.display())
    }

    /// Returns all objects of the file. At least one is of the wanted kind.
    pub fn objects(&self, wanted: Kind) -> Result<Vec<Object>, String> {
        objects(&self.bytes, wanted).map_err(|why| self.error(why))
    }
}

/// Splits the contents of a file in PEM or DER. DER has no labels, so its objects count as of the wanted kind.
pub fn objects(bytes: &[u8], wanted: Kind) -> Result<Vec<Object>, String> {
    let objects = match from_der(bytes, wanted) {
        Some(objects) => objects,
        None => from_pem(&encoding_rs::UTF_8.decode(bytes).0, wanted)?,
    };
    if !objects.iter().any(|object| object.kind == wanted) {
        return Err(format!("it has no {} in PEM or DER", wanted.name()));
    }
    Ok(objects)
}

fn from_der(bytes: &[u8], kind: Kind) -> Option<Vec<Object>> {
    let mut rest = bytes.trim_ascii_start();
    let mut objects = Vec::new();
    while let [SEQUENCE, ..] = rest {
        let (after, _) = Any::from_der(rest).ok()?;
        objects.push(Object { kind, der: rest[..rest.len() - after.len()].to_vec() });
        rest = after.trim_ascii_start();
    }
    rest.is_empty().then_some(objects)
}

fn from_pem(text: &str, wanted: Kind) -> Result<Vec<Object>, String> {
    if text.contains('\0') {
        return Err("it is neither PEM nor whole DER: it is cut short, or mixes the two".into());
    }
    if wanted == Kind::PrivateKey && text.contains("ENCRYPTED") {
        return Err("the key has a password: remove it with `openssl pkey`".into());
    }
    let mut objects = Vec::new();
    let mut parts = 0;
    for part in <(SectionKind, Vec<u8>)>::pem_slice_iter(text.as_bytes()) {
        let (section, der) = part.map_err(|why| match why {
            pem::Error::MissingSectionEnd { .. } => format!("part {} is cut short", parts + 1),
            _ => format!("part {} is not valid PEM: {why}", parts + 1),
        })?;
        parts += 1;
        let kind = match section {
            SectionKind::Certificate => Kind::Certificate,
            SectionKind::Crl => Kind::RevocationList,
            SectionKind::PrivateKey | SectionKind::RsaPrivateKey | SectionKind::EcPrivateKey => {
                Kind::PrivateKey
            }
            _ => continue,
        };
        objects.push(Object { kind, der });
    }
    // The parser takes the stump of a marker for a comment.
    let is_stump = |line: &str| line.starts_with("-----") && "-----BEGIN".starts_with(line);
    if text.lines().next_back().is_some_and(is_stump) {
        return Err(format!("part {} is cut short", parts + 1));
    }
    // `openssl ecparam -genkey` writes the parameters before the key.
    let marked = |marker: &str| {
        text.matches(&format!("-----{marker}")).count()
            - text.matches(&format!("-----{marker} EC PARAMETERS")).count()
    };
    let expected = marked("BEGIN").max(marked("END"));
    if parts != expected {
        return Err(format!(
            "only {parts} of its {expected} parts can be read: each must be a certificate, a key without a password or a list of \
             revoked certificates, and its BEGIN and its END must each begin a line"
        ));
    }
    Ok(objects)
}

type Parse<T, const N: usize> = fn(&[File; N]) -> Result<T, String>;

/// A value that follows its files. While they cannot be used, it stays as it was.
pub struct Watched<T, const N: usize> {
    pub value: Arc<T>,
    /// Why the value is older than the files.
    pub problem: Option<String>,
    /// What follows from a problem, for its message.
    pub consequence: &'static str,
    paths: [PathBuf; N],
    parse: Parse<T, N>,
    /// The contents at the last reading. Comparing times or sizes would miss changes: `cp -p` keeps the time, and a
    /// renewed certificate often has the same size.
    seen: Result<[File; N], String>,
}

impl<T, const N: usize> Watched<T, N> {
    pub fn new(paths: [PathBuf; N], parse: Parse<T, N>) -> Result<Self, String> {
        let files = read_all(&paths)?;
        Ok(Watched {
            value: Arc::new(parse(&files)?),
            problem: None,
            consequence: "what was read before stays in use",
            paths,
            parse,
            seen: Ok(files),
        })
    }

    /// Reads the files again. Returns true if the value is new.
    pub fn refresh(&mut self) -> bool {
        // A pipe can be read only once, and a second attempt may wait for ever.
        let is_pipe =
            |path: &PathBuf| path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir());
        if self.paths.iter().any(is_pipe) {
            return false;
        }
        let found = read_all(&self.paths);
        if found == self.seen {
            return false;
        }
        self.seen = found;
        match self.seen.as_ref().map_err(String::clone).and_then(self.parse) {
            Ok(value) => {
                for path in &self.paths {
                    tracing::info!("{} was read again, and is in use", path.display());
                }
                self.value = Arc::new(value);
                self.problem = None;
                true
            }
            Err(why) => {
                let problem = format!("{why}; {} until this is solved", self.consequence);
                tracing::warn!("{problem}");
                self.problem = Some(problem);
                false
            }
        }
    }
}

fn read_all<const N: usize>(paths: &[PathBuf; N]) -> Result<[File; N], String> {
    let mut files = paths.clone().map(|path| File { path, bytes: Vec::new() });
    for file in &mut files {
        *file = File::read(&file.path)?;
    }
    Ok(files)
}
