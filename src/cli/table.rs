//! Tables that fit the width of the terminal. A line break never splits a word.
//!
//! | if | then |
//! | --- | --- |
//! | the output is not a terminal | each row is one line, whatever its length |
//! | the rows fit the terminal | each row is one line |
//! | they fit with texts wrapped between words | a row has several lines |
//! | they fit without some columns, which may be left out | the last line names these columns |
//! | they do not fit | each row is a block with one line for each cell |
//!
//! Crates for tables, such as `comfy-table`, split long words, and have neither of the last two forms.

use std::fmt;
use std::io::{self, IsTerminal};

use unicode_width::UnicodeWidthStr;

use crate::system::process::terminal_width;

/// The assumed width of a terminal that does not report its width.
const USUAL: usize = 80;
/// The number of spaces between two columns.
const BETWEEN: usize = 2;
/// The minimum width of a column with wrapped text.
const NARROWEST: usize = 12;

#[derive(Clone, Debug)]
pub(crate) struct TextTable {
    headings: Vec<String>,
    /// For each column, whether it contains numbers. Columns of numbers are aligned to the right and never wrapped.
    right: Vec<bool>,
    rows: Vec<Vec<String>>,
    /// The columns that can be left out if there is no room, in this order.
    may_go: Vec<usize>,
}

impl TextTable {
    /// Creates a table with these headings. `right` contains the indexes of the columns that contain numbers.
    pub(crate) fn new(headings: &[&str], right: &[usize]) -> Self {
        TextTable {
            headings: headings.iter().copied().map(str::to_owned).collect(),
            right: (0..headings.len()).map(|column| right.contains(&column)).collect(),
            rows: Vec::new(),
            may_go: Vec::new(),
        }
    }

    /// Sets the columns that can be left out if there is no room, in this order.
    pub(crate) fn may_leave_out(&mut self, columns: &[usize]) {
        self.may_go = columns.to_vec();
    }

    /// Adds a row. Cells that are missing at the end of the row are empty.
    pub(crate) fn add_row(&mut self, cells: impl IntoIterator<Item = impl fmt::Display>) {
        let mut row: Vec<String> = cells.into_iter().map(|cell| cell.to_string()).collect();
        row.resize(self.headings.len(), String::new());
        self.rows.push(row);
    }

    /// The lines of the table. No line is longer than `width`, unless a single word is longer.
    fn lines(&self, width: Option<usize>) -> Vec<String> {
        for count in 0..=self.may_go.len() {
            let gone = self.may_go.get(..count).unwrap_or_default();
            let table = self.without(gone);
            let (widths, fits) = table.widths(width);
            // A table with only two columns is never turned into blocks.
            if fits || self.headings.len() <= 2 {
                let rows = table.all().flat_map(|row| table.row(row, &widths));
                return rows.chain(self.left_out(gone, width)).collect();
            }
        }
        self.blocks(width.unwrap_or(USUAL))
    }

    /// The table without these columns.
    fn without(&self, gone: &[usize]) -> Self {
        fn kept<T: Clone>(all: &[T], gone: &[usize]) -> Vec<T> {
            let kept = all.iter().enumerate().filter(|(column, _)| !gone.contains(column));
            kept.map(|(_, it)| it.clone()).collect()
        }
        TextTable {
            headings: kept(&self.headings, gone),
            right: kept(&self.right, gone),
            rows: self.rows.iter().map(|row| kept(row, gone)).collect(),
            may_go: Vec::new(),
        }
    }

    /// The lines that list the omitted columns.
    fn left_out(&self, gone: &[usize], width: Option<usize>) -> Vec<String> {
        let names: Vec<&str> =
            gone.iter().filter_map(|it| self.headings.get(*it)).map(String::as_str).collect();
        let words = format!("(no room for: {})", names.join(", "));
        if gone.is_empty() { Vec::new() } else { wrap(&words, width.unwrap_or(USUAL)) }
    }

    fn all(&self) -> impl Iterator<Item = &Vec<String>> {
        let headed = self.headings.iter().any(|heading| !heading.is_empty());
        headed.then_some(&self.headings).into_iter().chain(&self.rows)
    }

    /// The widths of the columns, and whether the table fits.
    fn widths(&self, most: Option<usize>) -> (Vec<usize>, bool) {
        let columns = 0..self.headings.len();
        let widest = |of: fn(&str) -> usize| -> Vec<usize> {
            let cell = |column: usize| self.all().filter_map(move |row| row.get(column));
            columns.clone().map(|it| cell(it).map(|cell| of(cell)).max().unwrap_or(0)).collect()
        };
        let mut widths = widest(UnicodeWidthStr::width);
        let Some(most) = most else { return (widths, true) };
        let words = widest(|cell| cell.split(' ').map(UnicodeWidthStr::width).max().unwrap_or(0));
        let most = most.saturating_sub(BETWEEN * self.headings.len().saturating_sub(1));
        let mut left = widths.iter().sum::<usize>().saturating_sub(most);
        while left > 0 {
            // Shrinks the widest column of text.
            let can_shrink = |(column, width): &(usize, &mut usize)| {
                let word = words.get(*column).copied().unwrap_or(0);
                **width > word.max(NARROWEST) && self.right.get(*column) == Some(&false)
            };
            let columns = widths.iter_mut().enumerate().filter(can_shrink);
            let Some((_, width)) = columns.max_by_key(|(_, width)| **width) else {
                return (widths, false);
            };
            *width -= 1;
            left -= 1;
        }
        (widths, true)
    }

    fn row(&self, cells: &[String], widths: &[usize]) -> Vec<String> {
        let wrapped: Vec<Vec<String>> =
            cells.iter().zip(widths).map(|(cell, width)| wrap(cell, *width)).collect();
        let height = wrapped.iter().map(Vec::len).max().unwrap_or(0);
        let line = |at: usize| {
            let mut line = String::new();
            for ((cell, width), right) in wrapped.iter().zip(widths).zip(&self.right) {
                let text = cell.get(at).map_or("", String::as_str);
                let space = " ".repeat(width.saturating_sub(text.width()));
                let (before, after) = if *right { (&*space, "") } else { ("", &*space) };
                line = format!("{line}{before}{text}{after}{}", " ".repeat(BETWEEN));
            }
            line.trim_end().to_owned()
        };
        (0..height).map(line).collect()
    }

    /// Shows each row as a block of lines. Empty cells are left out.
    fn blocks(&self, width: usize) -> Vec<String> {
        let indent = self.headings.iter().map(|it| it.width()).max().unwrap_or(0) + BETWEEN;
        let mut lines = Vec::new();
        for (number, row) in self.rows.iter().enumerate() {
            lines.extend((number > 0).then(String::new));
            let cells = self.headings.iter().zip(row).filter(|(_, cell)| !cell.is_empty());
            for (heading, cell) in cells {
                let mut heading = heading.as_str();
                for part in wrap(cell, width.saturating_sub(indent)) {
                    let space = " ".repeat(indent.saturating_sub(heading.width()));
                    lines.push(format!("{heading}{space}{part}"));
                    heading = "";
                }
            }
        }
        lines
    }
}

/// Wraps a text to lines of this width, between words only.
pub(crate) fn wrap(text: &str, width: usize) -> Vec<String> {
    if text.width() <= width {
        return vec![text.to_owned()];
    }
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.width() + 1 + word.width() <= width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

/// Wraps a paragraph to the width of the terminal. If the output is not a terminal, the paragraph stays on one line.
pub(crate) fn paragraph(text: &str) -> String {
    columns().map_or_else(|| text.to_owned(), |width| wrap(text, width).join("\n"))
}

/// The width of the terminal; `None` if the standard output is not a terminal.
pub(crate) fn columns() -> Option<usize> {
    io::stdout().is_terminal().then(|| terminal_width().map_or(USUAL, usize::from))
}

impl fmt::Display for TextTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.lines(columns()).join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> TextTable {
        let mut table = TextTable::new(&["name", "states", "what it is"], &[1]);
        table.add_row(["dueling", "1,234", "two leaders that compete for one instance"]);
        table.add_row(["gap", "7", "repair"]);
        table
    }

    #[test]
    fn a_table_fits_its_terminal() {
        let natural = [
            "name     states  what it is",
            "dueling   1,234  two leaders that compete for one instance",
            "gap           7  repair",
        ];
        assert_eq!(table().lines(None), natural);
        assert_eq!(table().lines(Some(58)), natural);
        assert_eq!(
            table().lines(Some(40)),
            [
                "name     states  what it is",
                "dueling   1,234  two leaders that",
                "                 compete for one",
                "                 instance",
                "gap           7  repair",
            ]
        );
        assert_eq!(
            table().lines(Some(24)),
            [
                "name        dueling",
                "states      1,234",
                "what it is  two leaders",
                "            that compete",
                "            for one",
                "            instance",
                "",
                "name        gap",
                "states      7",
                "what it is  repair",
            ]
        );
    }

    #[test]
    fn what_may_go_is_left_out_before_rows_become_blocks() {
        let mut table = table();
        table.may_leave_out(&[2, 1]);
        assert_eq!(table.lines(Some(40)).len(), 5, "texts are wrapped first");
        let lines = table.lines(Some(24));
        assert_eq!(lines[1..3], ["dueling   1,234", "gap           7"]);
        assert_eq!(lines[3..], ["(no room for: what it", "is)"]);
        assert_eq!(table.lines(Some(12))[..3], ["name", "dueling", "gap"]);
    }

    #[test]
    fn a_list_of_values_stays_one() {
        let mut table = TextTable::new(&["journal", "/a/path/that/is/long"], &[]);
        table.add_row(["verdict", "it cannot be used any more"]);
        assert_eq!(
            table.lines(Some(24)),
            ["journal  /a/path/that/is/long", "verdict  it cannot be used", "         any more",]
        );
    }

    #[test]
    fn no_word_is_broken_and_no_line_is_longer_than_it_must_be() {
        let table = table();
        let words: Vec<&str> = table.rows.iter().flatten().flat_map(|it| it.split(' ')).collect();
        for width in 0..70 {
            let lines = table.lines(Some(width));
            let shown = lines.join(" ");
            let found: Vec<&str> = shown.split_whitespace().collect();
            assert!(words.iter().all(|word| found.contains(word)), "{width}: {lines:?}");
            let longest = lines.iter().map(|line| line.width()).max().unwrap();
            assert!(longest <= width.max(20), "{width}: {lines:?}");
        }
    }

    #[test]
    fn wide_letters_take_two_columns() {
        let mut table = TextTable::new(&["key", "n"], &[1]);
        table.add_row(["漢字", "1"]);
        table.add_row(["four", "22"]);
        assert_eq!(table.lines(None), ["key    n", "漢字   1", "four  22"]);
    }
}
