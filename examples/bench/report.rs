//! The output of the results: a line of JSON for each at once, and a table at the end.

use std::time::Duration;

use comfy_table::{CellAlignment, Table, presets};
use serde_json::{Value, json};

/// The results of a measurement.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) protocol: String,
    pub(crate) mode: String,
    pub(crate) clients: usize,
    pub(crate) ops_per_s: f64,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
}

/// The durations of a measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(crate) warm_up: Duration,
    pub(crate) measured: Duration,
}

/// The rows so far, and the results with other figures.
#[derive(Debug, Default)]
pub(crate) struct Report {
    rows: Vec<Row>,
    figures: Vec<Value>,
}

impl Report {
    /// Adds a row, and prints it as JSON.
    pub(crate) fn add(&mut self, row: Row) {
        say(json!({
            "peer": "consensus",
            "protocol": row.protocol,
            "mode": row.mode,
            "clients": row.clients,
            "ops_per_s": row.ops_per_s.round(),
            "p50_us": tenths(row.p50_us),
            "p99_us": tenths(row.p99_us),
        }));
        self.rows.push(row);
    }

    /// Adds a result with its own figures, and prints it as JSON.
    pub(crate) fn add_figures(&mut self, figures: Value) {
        say(&figures);
        self.figures.push(figures);
    }

    /// Adds each row, as [`Self::add`] does.
    pub(crate) fn add_all(&mut self, rows: Vec<Row>) {
        for row in rows {
            self.add(row);
        }
    }

    /// Prints all results as a table and text.
    pub(crate) fn print(&self) {
        if !self.rows.is_empty() {
            self.print_rows();
        }
        for result in &self.figures {
            let mode = result.get("mode").and_then(Value::as_str).unwrap_or_default();
            let figures =
                result.as_object().into_iter().flatten().filter(|(name, _)| *name != "mode");
            let figures: Vec<String> =
                figures.map(|(name, value)| format!("{name}={value}")).collect();
            say(format_args!(" {mode}: {}", figures.join(" ")));
        }
    }

    fn print_rows(&self) {
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        table.set_header(["MODE", "PROTOCOL", "CLIENTS", "OPS/S", "P50 US", "P99 US"]);
        for column in table.column_iter_mut().skip(2) {
            column.set_cell_alignment(CellAlignment::Right);
        }
        for row in &self.rows {
            let ops = row.ops_per_s.round();
            let p50 = tenths(row.p50_us);
            let p99 = tenths(row.p99_us);
            let numbers = [row.clients.to_string(), ops.to_string(), p50.to_string()];
            let [clients, ops, p50] = numbers;
            let protocol = row.protocol.clone();
            table.add_row([row.mode.clone(), protocol, clients, ops, p50, p99.to_string()]);
        }
        say(table);
    }
}

/// Rounds to three decimal places.
pub(crate) fn rounded(value: f64) -> f64 {
    (value * 1_000.0).round() / 1_000.0
}

fn tenths(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

#[expect(clippy::print_stdout, reason = "it is what the program is for")]
pub(crate) fn say(what: impl std::fmt::Display) {
    println!("{what}");
}
