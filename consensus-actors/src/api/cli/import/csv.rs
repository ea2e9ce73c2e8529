//! Reads CSV as people save it: finds the header and its delimiter, and matches the columns with the
//! command's arguments.

use std::io;

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};

use super::{
    cells::{Argument, Cell, Dialect, Signature},
    input::{Call, FileFormat, Line},
    text::{LINE_BYTES_MAX, TextLines, fault},
};

const DELIMITERS: [u8; 4] = *b",;\t|";

const USUAL_ARGUMENT_BYTES: usize = 64;

/// So many lines may stand above the header.
const TITLE_LINES_MAX: u64 = 100;

pub(super) struct Table<'a> {
    splitter: Splitter,
    columns: Vec<Column<'a>>,
    dialect: Dialect<'a>,
    /// Whether the header has spaces around its delimiters. They then belong to no cell.
    is_padded: bool,
}

struct Column<'a> {
    title: String,
    is_key: bool,
    argument: Option<&'a Argument>,
    is_ignored: bool,
}

/// Splits lines of text into cells.
struct Splitter {
    reader: Reader,
    cells: Vec<Cell>,
    open_cell: Vec<u8>,
    /// The open cell as the file has it.
    raw_cell: Vec<u8>,
    /// Whether text follows the closing quote of some cell. The reader would just join the two.
    has_stray_quote: bool,
}

impl Splitter {
    fn new(delimiter: u8) -> Self {
        let reader = ReaderBuilder::new().delimiter(delimiter).build();
        Self {
            reader,
            cells: Vec::new(),
            open_cell: Vec::new(),
            raw_cell: Vec::new(),
            has_stray_quote: false,
        }
    }

    /// Returns the cells of a row, or `None` if the row goes on in the next line.
    fn add_line(&mut self, line: &str) -> Option<Vec<Cell>> {
        let mut rest = line.as_bytes();
        let mut buffer = [0; 256];
        // The reader takes an empty input for the end of the file.
        while !rest.is_empty() {
            let (result, read, written) = self.reader.read_field(rest, &mut buffer);
            self.open_cell.extend_from_slice(&buffer[..written]);
            self.raw_cell.extend_from_slice(&rest[..read]);
            rest = &rest[read..];
            if let ReadFieldResult::Field { record_end } = result {
                self.end_cell();
                if record_end {
                    return Some(std::mem::take(&mut self.cells));
                }
            }
        }
        None
    }

    fn end_cell(&mut self) {
        let _delimiter = self.raw_cell.pop();
        let count_quotes = |cell: &[u8]| cell.iter().filter(|byte| **byte == b'"').count();
        let is_quoted = self.raw_cell.starts_with(b"\"");
        if is_quoted {
            let are_inner_quotes_doubled =
                count_quotes(&self.raw_cell) == 2 + 2 * count_quotes(&self.open_cell);
            let is_closed = self.raw_cell.trim_ascii_end().ends_with(b"\"");
            self.has_stray_quote |= !(are_inner_quotes_doubled && is_closed);
        }
        self.cells
            .push(Cell { text: String::from_utf8_lossy(&self.open_cell).into_owned(), is_quoted });
        self.open_cell.clear();
        self.raw_cell.clear();
    }
}

/// Returns whether two names differ only in case, spaces and punctuation.
fn is_same_name(one: &str, other: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = char> {
        name.chars().filter(|character| character.is_alphanumeric()).flat_map(char::to_lowercase)
    }
    letters(one).eq(letters(other))
}

impl<'a> Table<'a> {
    /// Reads up to the first line that names the key and all required arguments.
    pub(super) fn find_header(
        lines: &mut TextLines,
        format: &'a FileFormat,
        signature: &'a Signature,
    ) -> io::Result<Self> {
        let required = signature.arguments.iter().filter(|argument| argument.is_required);
        let key = signature.is_keyed.then_some(format.key_field.as_str());
        let required =
            Vec::from_iter(key.into_iter().chain(required.map(|argument| &*argument.name)));
        let mut lines_above = Vec::new();
        while lines.number <= TITLE_LINES_MAX
            && let Some(line) = lines.next_line()?
        {
            for delimiter in DELIMITERS {
                let cells = Splitter::new(delimiter).add_line(&line).unwrap_or_default();
                let titles = Vec::from_iter(cells.into_iter().map(|cell| cell.text));
                let has_title = |name: &&str| titles.iter().any(|title| is_same_name(title, name));
                if !required.iter().all(has_title) {
                    continue;
                }
                let table = Self::new(titles, delimiter, format, signature);
                if table.columns.iter().any(Column::is_used) {
                    table.check_columns().map_err(|reason| fault(lines.number, &reason))?;
                    table.check_has_no_data(&lines_above, delimiter)?;
                    return Ok(table);
                }
            }
            lines_above.push(line);
        }
        Err(io::Error::other(format!(
            "it has neither JSON lines nor a CSV header with the columns {}; add the header, or name \
             the column of the key with --key-field",
            required.join(", ")
        )))
    }

    fn new(
        titles: Vec<String>,
        delimiter: u8,
        format: &'a FileFormat,
        signature: &'a Signature,
    ) -> Self {
        let has_space = |pair: &[String]| pair[0].ends_with(' ') || pair[1].starts_with(' ');
        let is_padded = titles.windows(2).any(has_space);
        let column = |title: String| {
            let is_ignored = format.ignore.iter().any(|name| is_same_name(name, &title));
            let argument =
                signature.arguments.iter().find(|known| is_same_name(&known.name, &title));
            Column {
                is_key: signature.is_keyed && is_same_name(&format.key_field, &title),
                argument: argument.filter(|_| !is_ignored),
                is_ignored,
                title: title.trim().to_owned(),
            }
        };
        Self {
            splitter: Splitter::new(delimiter),
            columns: titles.into_iter().map(column).collect(),
            dialect: Dialect {
                null: format.null.as_deref(),
                may_group_with_points: delimiter != b',',
            },
            is_padded,
        }
    }

    fn check_columns(&self) -> Result<(), String> {
        for (place, column) in self.columns.iter().enumerate() {
            let title = &column.title;
            if !column.is_used() && !column.is_ignored && !title.is_empty() {
                return Err(format!(
                    "the command has no argument {title:?}; rename that column, or leave it out \
                     with --ignore"
                ));
            }
            let is_twin = |earlier: &Column<'_>| is_same_name(&earlier.title, title);
            if column.is_used() && self.columns[..place].iter().any(is_twin) {
                return Err(format!("two columns are named {title:?}; remove one"));
            }
        }
        Ok(())
    }

    /// Refuses data above the header, where sorting may have put it. A title fills at most one cell,
    /// or does not fit the types.
    fn check_has_no_data(&self, lines_above: &[String], delimiter: u8) -> io::Result<()> {
        for (number, line) in (1..).zip(lines_above) {
            let cells = Splitter::new(delimiter).add_line(line).unwrap_or_default();
            let filled = cells.iter().filter(|cell| !cell.is_blank()).count();
            if filled > 1 && self.to_call(cells).is_ok() {
                return Err(fault(
                    number,
                    "it looks like data; put it below the header, or remove it",
                ));
            }
        }
        Ok(())
    }

    /// Returns the next row that is neither empty nor a repeat of the header.
    pub(super) fn next_row(&mut self, lines: &mut TextLines) -> io::Result<Option<Line>> {
        while let Some(mut text) = lines.next_line()? {
            if text.trim().is_empty() {
                continue;
            }
            let number = lines.number;
            let cells = self.read_cells(&mut text, lines)?;
            if cells.iter().all(Cell::is_blank) || self.is_header(&cells, number)? {
                continue;
            }
            return Ok(Some(Line::new(number, self.to_call(cells), text)));
        }
        Ok(None)
    }

    /// Reads the row that begins with `text`, and appends its further lines to that.
    fn read_cells(&mut self, text: &mut String, lines: &mut TextLines) -> io::Result<Vec<Cell>> {
        const UNCLOSED: &str = "a quote is not closed at the end of its cell, or the row has over \
                                3 MiB; write a quote within a quoted cell twice";
        let number = lines.number;
        let mut cells = self.splitter.add_line(text);
        while cells.is_none()
            && text.len() <= LINE_BYTES_MAX
            && let Some(line) = lines.next_line()?
        {
            cells = self.splitter.add_line(&line);
            text.push_str(&line);
        }
        // Such a quote may have swallowed other rows.
        cells.filter(|_| !self.splitter.has_stray_quote).ok_or_else(|| fault(number, UNCLOSED))
    }

    /// Files that were joined repeat their header. One with another order of columns is an error.
    fn is_header(&self, cells: &[Cell], number: u64) -> io::Result<bool> {
        let names = |cell: &Cell, column: &Column<'_>| is_same_name(&cell.text, &column.title);
        let used = || self.columns.iter().filter(|column| column.is_used());
        // A single title is as likely to be a value.
        if used().count() < 2 || !used().all(|column| cells.iter().any(|cell| names(cell, column)))
        {
            return Ok(false);
        }
        if cells.iter().zip(&self.columns).all(|(cell, column)| names(cell, column)) {
            return Ok(true);
        }
        Err(fault(number, "it is a header with other columns; import each part from its own file"))
    }

    fn to_call(&self, cells: Vec<Cell>) -> Result<Call, String> {
        let has_extra_value = cells.iter().skip(self.columns.len()).any(|cell| !cell.is_blank());
        let lacks_cell =
            self.columns.iter().skip(cells.len()).any(|column| !column.title.is_empty());
        // An unquoted 1,234 shifts all later cells, which an empty last cell would hide.
        let may_be_shifted = cells.len() > self.columns.len() && self.columns.len() > 2;
        if has_extra_value || lacks_cell || may_be_shifted {
            return Err(format!(
                "the row has {} cells, but the header has {}; put quotes around a value that \
                 contains the delimiter",
                cells.len(),
                self.columns.len()
            ));
        }
        let mut key = None;
        let mut arguments = String::with_capacity(USUAL_ARGUMENT_BYTES);
        arguments.push('{');
        for (number, (column, mut cell)) in (1..).zip(self.columns.iter().zip(cells)) {
            let is_padded = self.is_padded && !cell.is_quoted;
            if is_padded {
                cell.text = cell.text.trim().to_owned();
            }
            let in_column = |reason| format!("column {number} ({}): {reason}", column.title);
            if is_padded && cell.text.starts_with('"') {
                return Err(in_column(
                    "remove the spaces around the delimiters of this file".to_owned(),
                ));
            }
            if column.is_key {
                key = Some(self.dialect.read_key(&cell).map_err(in_column)?);
            }
            if let Some(argument) = column.argument
                && let Some(json) = self.dialect.read(&cell, argument).map_err(in_column)?
            {
                let comma = if arguments == "{" { "" } else { "," };
                arguments.extend([comma, &argument.quoted_name, ":", &json]);
            }
            if !column.is_used() && !column.is_ignored && !cell.is_blank() {
                return Err(format!(
                    "column {number} has no title; give it one, or add --ignore ''"
                ));
            }
        }
        arguments.push('}');
        Ok(Call { key, arguments })
    }
}

impl Column<'_> {
    fn is_used(&self) -> bool {
        self.is_key || self.argument.is_some()
    }
}
