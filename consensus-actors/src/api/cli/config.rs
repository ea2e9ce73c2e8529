//! `config`: shows the settings and the source of each, or checks them.

use std::process::ExitCode;

use serde_json::Value;

use super::{
    USAGE, flags, http,
    json::typed,
    options::{ConfigVerb, Output, Show, Target},
    report_error, say, serve,
};
use crate::{
    answers::to_json,
    base::error::{Code, Error, Result},
    config::{
        Layers,
        effective::{ShownSetting, ShownSettings},
        join_names,
        table::ID,
        toml_string,
    },
    node::lifecycle::preflight,
};

/// Shows or checks the configuration. If it is invalid, prints all errors and returns exit code 2.
pub(super) fn config(verb: &ConfigVerb) -> Result<ExitCode> {
    let problems = match verb {
        ConfigVerb::Show(show @ Show { addr: Some(addr), .. }) => {
            print(&request_settings(addr, &show.settings)?, show);
            Ok(())
        }
        ConfigVerb::Show(show) => show.settings.0.read().map(|layers| print(&layers.shown(), show)),
        ConfigVerb::Check(settings) => settings.0.read().and_then(|layers| verify(&layers)),
    };
    Ok(match problems {
        Ok(()) => ExitCode::SUCCESS,
        Err(problems) => {
            problems.iter().for_each(report_error);
            ExitCode::from(USAGE)
        }
    })
}

/// Checks the settings of this node. If the configuration does not say which node this is, checks
/// all nodes that it names.
fn verify(layers: &Layers) -> Result<(), Vec<Error>> {
    let mut ids = layers.nodes();
    ids.extend(layers.peers().iter().map(|(id, _)| *id));
    ids.sort_unstable();
    ids.dedup();
    if layers.id().is_some() || ids.is_empty() {
        ids = layers.id().into_iter().collect();
    }
    // The files of other nodes are on other machines.
    let is_this_node = layers.id().is_some();
    let check = |id: Option<u64>| {
        let mut layers = layers.clone();
        if let Some(id) = id {
            layers.set_default(&ID, id);
        }
        let settings = serve::complete(layers)?;
        // The configuration must suit any program.
        let has_family = true;
        preflight::check_groups(&settings, has_family)?;
        if is_this_node { preflight::check_files(&settings) } else { Ok(()) }
    };
    let mut problems: Vec<Error> = match &ids[..] {
        [] => check(None).err().into_iter().collect(),
        ids => ids.iter().filter_map(|id| check(Some(*id)).err()).collect(),
    };
    problems.dedup();
    if !problems.is_empty() {
        return Err(problems);
    }
    let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
    let file = layers.file().map_or("the configuration", |file| &**file);
    let nodes = if ids.len() == 1 { "node" } else { "nodes" };
    say(format_args!("{file} is valid for {nodes} {}", join_names(&ids)));
    Ok(())
}

/// Requests the effective settings from a running node.
fn request_settings(addr: &str, settings: &flags::Settings) -> Result<ShownSettings> {
    if settings.0.file.is_some() || !settings.0.flags.is_empty() {
        let message = "--addr shows the settings of a running node; give no other settings with it";
        return Err(Error::new(Code::Config, message));
    }
    let target = Target { addr: Some(addr.to_owned()), ..Target::default() };
    let (code, body) = http::get(&target.address()?, "/v1/config", &[])?;
    if code == 200
        && let Ok(settings) = typed(&body)
    {
        return Ok(settings);
    }
    let message = format!("the server at {addr} is not a node; check --addr");
    Err(Error::new(Code::Unreachable, message))
}

fn print(settings: &ShownSettings, show: &Show) {
    match show.output {
        Output::Json => say(to_json(settings)),
        Output::Table => print_file(&settings.settings, show.origin),
    }
}

/// Prints the settings as a configuration file. With `origin`, the source follows each value.
fn print_file(rows: &[ShownSetting], origin: bool) {
    let lines: Vec<String> = rows.iter().map(line).collect();
    let width = lines.iter().map(|line| line.chars().count()).max().unwrap_or_default();
    let mut above = String::new();
    for (row, line) in rows.iter().zip(&lines) {
        let parts = row.section.iter().map(String::as_str);
        let section = parts.map(name).collect::<Vec<_>>().join(".");
        if section != above {
            say(format_args!("\n[{section}]"));
            above = section;
        }
        match &row.origin {
            Some(source) if origin => say(format_args!("{line:width$}  # {source}")),
            Some(_) | None => say(line),
        }
    }
}

fn line(row: &ShownSetting) -> String {
    let name = name(&row.name);
    match &row.value {
        None => format!("# {name} is not set"),
        Some(Value::String(text)) => format!("{name} = {}", toml_string(text)),
        Some(value) => format!("{name} = {value}"),
    }
}

/// Returns a name as it is written in a file, with quotes if necessary.
fn name(part: &str) -> String {
    let bare = |b: u8| b.is_ascii_alphanumeric() || b"-_".contains(&b);
    if !part.is_empty() && part.bytes().all(bare) { part.to_owned() } else { toml_string(part) }
}
