//! Text for people: errors for misspelt names, and numbers with separators.

use std::fmt::Display;

/// The minimum Jaro-Winkler similarity, from 0 to 1, between an unknown name and the known name that is suggested for
/// it.
const SIMILAR: f64 = 0.8;
/// The maximum number of characters in a line.
const WIDTH: usize = 78;

/// The error for an unknown name. The error suggests the most similar known name. If no known name is similar, the
/// error lists all known names, in lines that fit a terminal.
pub fn unknown<'k>(what: &str, name: &str, known: impl IntoIterator<Item = &'k str>) -> String {
    let known: Vec<&str> = known.into_iter().collect();
    let likeness = |known: &str| strsim::jaro_winkler(name, known);
    let nearest = known.iter().copied().filter(|known| likeness(known) > SIMILAR);
    let shown = name.escape_debug();
    match nearest.max_by(|one, other| likeness(one).total_cmp(&likeness(other))) {
        Some(nearest) => format!("there is no {what} '{shown}'; did you mean '{nearest}'?"),
        None => format!("there is no {what} '{shown}'; there are{}", listed(&known)),
    }
}

/// Joins names into a text with commas. A short list continues the current line, and a longer list starts on a new
/// line.
fn listed(names: &[&str]) -> String {
    let (mut lines, mut line) = (Vec::new(), String::new());
    for (place, name) in names.iter().enumerate() {
        let quote = if name.contains(char::is_whitespace) { "'" } else { "" };
        let comma = if place + 1 < names.len() { "," } else { "" };
        let word = format!("{quote}{name}{quote}{comma}");
        if !line.is_empty() && line.len() + word.len() + 1 > WIDTH {
            lines.push(std::mem::take(&mut line));
        }
        line.push_str(if line.is_empty() { "" } else { " " });
        line.push_str(&word);
    }
    lines.push(line);
    match lines.as_slice() {
        [line] if line.len() < WIDTH / 2 => format!(" {line}"),
        lines => format!(":\n  {}", lines.join("\n  ")),
    }
}

/// A number with commas between groups of three digits.
pub fn grouped(number: impl Display) -> String {
    let digits = number.to_string();
    let mut grouped = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}

/// A number with a noun, which gets an `s` unless the number is 1.
pub fn counted(number: impl Display, noun: &str) -> String {
    let number = grouped(number);
    format!("{number} {noun}{}", if number == "1" { "" } else { "s" })
}

/// Returns the message of a panic that was caught.
pub fn of_panic(panic: &(dyn std::any::Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("without a message")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_are_grouped_by_three() {
        let of = [(0, "0"), (999, "999"), (1000, "1,000"), (1_234_567, "1,234,567")];
        of.into_iter().for_each(|(number, text)| assert_eq!(grouped(number), text));
    }

    #[test]
    fn a_name_that_is_nearly_known_is_named() {
        let known = ["dueling", "gap"];
        let near = unknown("system", "duelin", known);
        assert_eq!(near, "there is no system 'duelin'; did you mean 'dueling'?");
        let far = unknown("system", "no\nsuch", known);
        assert_eq!(far, "there is no system 'no\\nsuch'; there are dueling, gap");
        let other = unknown("member", "n7", ["n1", "n2"]);
        assert_eq!(other, "there is no member 'n7'; there are n1, n2");
    }

    #[test]
    fn many_names_are_listed_in_lines_that_fit() {
        let names: Vec<String> = (0..40).map(|n| format!("some-system-{n}")).collect();
        let words = unknown("system", "other", names.iter().map(String::as_str));
        assert!(words.starts_with("there is no system 'other'; there are:\n  some-system-0,"));
        assert!(words.lines().count() > 5 && words.lines().all(|line| line.len() <= 80), "{words}");
        assert!(words.ends_with(" some-system-39"), "{words}");
    }
}
