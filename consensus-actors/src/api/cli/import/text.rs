//! Reads a file as numbered lines of text, in bounded memory.

use std::io::{self, BufRead, BufReader, Read};

use encoding_rs::Encoding;
use encoding_rs_io::DecodeReaderBytesBuilder;

/// A command has at most 1 MiB, but its text may be longer.
pub(super) const LINE_BYTES_MAX: usize = 3 << 20;

/// The lines of a file, which may end as under Unix, Windows or the classic Mac OS.
pub(super) struct TextLines {
    input: BufReader<Box<dyn Read>>,
    /// The number of the line that was read last, from 1.
    pub(super) number: u64,
}

impl TextLines {
    /// A byte order mark overrides `encoding`, whose default is UTF-8.
    pub(super) fn new(input: Box<dyn Read>, encoding: Option<&'static Encoding>) -> Self {
        let decoded = DecodeReaderBytesBuilder::new()
            // Invalid UTF-8 must be refused, and a decoder would replace it.
            .encoding(encoding.filter(|encoding| *encoding != encoding_rs::UTF_8))
            .utf8_passthru(encoding.is_none_or(|encoding| encoding == encoding_rs::UTF_8))
            .bom_override(true)
            .strip_bom(true)
            .build(input);
        Self { input: BufReader::with_capacity(64 << 10, Box::new(decoded)), number: 0 }
    }

    /// Returns whether the text begins as a JSON object does.
    pub(super) fn begins_with_brace(&mut self) -> io::Result<bool> {
        Ok(self.input.fill_buf()?.trim_ascii_start().starts_with(b"{"))
    }

    /// Returns the next line with its end. The last line gets an end if it has none.
    pub(super) fn next_line(&mut self) -> io::Result<Option<String>> {
        if self.input.fill_buf()?.is_empty() {
            return Ok(None);
        }
        self.number += 1;
        let is_end = |byte: &u8| matches!(byte, b'\n' | b'\r');
        let mut line = Vec::new();
        while !line.last().is_some_and(is_end) {
            let buffered = self.input.fill_buf()?;
            let length = buffered.iter().position(is_end).map_or(buffered.len(), |end| end + 1);
            line.extend_from_slice(if length == 0 { b"\n" } else { &buffered[..length] });
            self.input.consume(length);
            if line.len() > LINE_BYTES_MAX {
                return Err(fault(self.number, "it has over 3 MiB; remove or shorten it"));
            }
        }
        if line.ends_with(b"\r") && self.input.fill_buf()?.starts_with(b"\n") {
            line.push(b'\n');
            self.input.consume(1);
        }
        // UTF-16 without a byte order mark would pass for UTF-8 with many zeros.
        let text = String::from_utf8(line).ok().filter(|text| !text.contains('\0'));
        let reason = "it is not text in UTF-8; save the file as UTF-8, or name its --encoding";
        text.map(Some).ok_or_else(|| fault(self.number, reason))
    }
}

/// Returns an error after which the rest of the file cannot be trusted.
pub(super) fn fault(line: u64, reason: &str) -> io::Error {
    io::Error::other(format!("line {line}: {reason}"))
}
