//! Keys and values, which may consist of any bytes: how to read them from arguments, and how to show them on a terminal
//! and in JSON.

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, Read};

use serde::Serialize;
use synod_machine::kv::{Bytes, MAX_ENTRY};

use super::output::grouped;
use crate::system::process::bytes_of;

/// The argument that stands for the standard input.
const STANDARD_INPUT: &str = "-";

pub(crate) fn of(argument: OsString) -> Bytes {
    bytes_of(argument)
}

/// The bytes of a value: the argument itself, or the standard input if the argument is `-`.
pub(crate) fn value(argument: OsString) -> Result<Bytes, String> {
    argument_or_input(argument, MAX_ENTRY, "a key and a value may have together")
}

/// Like [`value`], for a command of any state machine.
pub(super) fn command(argument: OsString, max_bytes: usize) -> Result<Bytes, String> {
    argument_or_input(argument, max_bytes, "a command may have")
}

fn argument_or_input(argument: OsString, max_bytes: usize, limit: &str) -> Result<Bytes, String> {
    if argument == STANDARD_INPUT {
        read(io::stdin().lock(), max_bytes, limit)
    } else {
        Ok(of(argument))
    }
}

/// Reads all bytes. Returns an error if there are more than `max_bytes`, and `limit` says whose limit that is.
fn read(from: impl Read, max_bytes: usize, limit: &str) -> Result<Bytes, String> {
    let mut bytes = Vec::new();
    let read = from.take(max_bytes as u64 + 1).read_to_end(&mut bytes);
    read.map_err(|error| format!("cannot read the standard input: {error}"))?;
    if bytes.len() > max_bytes {
        return Err(format!(
            "the standard input has more than {} bytes, which are the most that {limit}; nothing was sent",
            grouped(max_bytes)
        ));
    }
    Ok(bytes)
}

/// Bytes as JSON: a string if they are UTF-8, otherwise `{"hex": "00ff"}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub(crate) enum JsonBytes {
    /// The bytes are UTF-8.
    Text(String),
    /// The bytes are not UTF-8.
    Hex {
        /// Two hexadecimal digits for each byte.
        hex: String,
    },
}

impl From<&[u8]> for JsonBytes {
    fn from(bytes: &[u8]) -> Self {
        match str::from_utf8(bytes) {
            Ok(text) => JsonBytes::Text(text.to_owned()),
            Err(_) => {
                JsonBytes::Hex { hex: bytes.iter().map(|byte| format!("{byte:02x}")).collect() }
            }
        }
    }
}

/// The maximum number of characters of a key or a value that is shown within a line.
const IN_A_LINE: usize = 60;
/// The maximum number of characters of a value that is printed on its own.
const ALONE: usize = 4000;

/// Shows bytes in quotation marks, on one line. Long values are shortened.
pub(crate) fn quoted(bytes: &[u8]) -> String {
    escaped(bytes, IN_A_LINE)
}

/// Omits the quotation marks if the meaning of the bytes is clear without them, and otherwise shows the bytes as
/// [`quoted`] does.
pub(crate) fn word(bytes: &[u8]) -> String {
    let plain = |text: &&str| {
        let simple = |c: char| is_printable(c) && !c.is_whitespace() && !"\"'\\".contains(c);
        !text.is_empty() && text.chars().count() <= IN_A_LINE && text.chars().all(simple)
    };
    let text = str::from_utf8(bytes).ok().filter(plain);
    text.map_or_else(|| quoted(bytes), str::to_owned)
}

/// Shows a value on a terminal. Text is unchanged, unless it is long or has control characters.
pub(crate) fn for_terminal(bytes: &[u8]) -> String {
    let harmless = |text: &&str| {
        let harmless = |c: char| is_printable(c) || c == '\n' || c == '\t';
        text.chars().count() <= ALONE && text.chars().all(harmless)
    };
    let text = str::from_utf8(bytes).ok().filter(harmless);
    text.map_or_else(|| escaped(bytes, ALONE), str::to_owned)
}

/// Quotes a word for a shell if necessary, so that the user can copy a printed command that contains the word.
pub(crate) fn for_shell(word: impl Display) -> String {
    let word = word.to_string();
    let plain = |c: char| c.is_alphanumeric() || "-_./:=,+@%".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word;
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Whether a character is visible. Control, format and zero-width characters are invisible.
fn is_printable(c: char) -> bool {
    "\"'\\".contains(c) || c.escape_debug().len() == 1
}

/// Shows bytes in quotation marks, with at most `most` characters.
fn escaped(bytes: &[u8], most: usize) -> String {
    let (mut text, mut count) = (String::from('"'), 0);
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars().take(most.saturating_sub(count)) {
            count += 1;
            if c == '\'' { text.push(c) } else { text.extend(c.escape_debug()) }
        }
        for byte in chunk.invalid().iter().take(most.saturating_sub(count)) {
            count += 1;
            text.push_str(&format!("\\x{byte:02x}"));
        }
    }
    text.push('"');
    let all: usize =
        bytes.utf8_chunks().map(|c| c.valid().chars().count() + c.invalid().len()).sum();
    if all > count {
        text.push_str(&format!("... ({} bytes)", grouped(bytes.len())));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_the_word_that_was_meant() {
        for word in ["n1", "a b/c.toml", "it's", "$HOME `ls`", "", "*"] {
            let echo = format!("printf %s {}", for_shell(word));
            let output = std::process::Command::new("sh").args(["-c", &echo]).output().unwrap();
            assert_eq!(output.stdout, word.as_bytes());
        }
        assert_eq!(for_shell("local/cluster.toml"), "local/cluster.toml");
    }

    #[test]
    fn words_are_quoted_when_they_could_be_misread() {
        for (bytes, expected) in [
            (&b"blue"[..], "blue"),
            ("ключ🦀".as_bytes(), "ключ🦀"),
            (b"", "\"\""),
            (b"a b", "\"a b\""),
            (b"it's", "\"it's\""),
            (b"say \"x\"", "\"say \\\"x\\\"\""),
            (b"a\\n", "\"a\\\\n\""),
            (b"\x1b[31m", "\"\\u{1b}[31m\""),
            ("\u{202e}x".as_bytes(), "\"\\u{202e}x\""),
            ("\u{9b}31m".as_bytes(), "\"\\u{9b}31m\""),
            (b"line\n", "\"line\\n\""),
            (b"\xff\x00k", "\"\\xff\\0k\""),
        ] {
            assert_eq!(word(bytes), expected);
        }
        let long = word(&[b'x'; 32_000]);
        assert_eq!(long, format!("\"{}\"... (32,000 bytes)", "x".repeat(60)));
        assert_eq!(word(&[b'x'; 60]), "x".repeat(60));
    }

    #[test]
    fn a_terminal_gets_no_control_character() {
        assert_eq!(for_terminal(b"two\nlines of \"C:\\\""), "two\nlines of \"C:\\\"");
        for byte in (0..=255u8).filter(|byte| !b"\n\t".contains(byte)) {
            let shown = for_terminal(&[b'a', byte, b'\n']);
            assert!(shown.chars().all(|c| c == '\n' || !c.is_control()), "{byte}: {shown}");
        }
        assert!(for_terminal(&[b'x'; 5000]).ends_with("x\"... (5,000 bytes)"));
    }

    #[test]
    fn the_standard_input_is_bounded() {
        assert_eq!(
            read(&[7; MAX_ENTRY][..], MAX_ENTRY, "").map(|bytes| bytes.len()),
            Ok(MAX_ENTRY)
        );
        let error = read(io::repeat(7), MAX_ENTRY, "").unwrap_err();
        assert!(error.contains("more than 32,704 bytes"), "{error}");
    }
}
