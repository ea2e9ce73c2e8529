//! Settings from environment variables: `CONSENSUS_HEARTBEAT`, `CONSENSUS_GROUP__HITS__DEADLINE`.

use std::ffi::OsString;

use consensus_core::sorted;

use super::{
    layers::{Layers, Origin},
    setting_name::{SettingName, Spelling},
};
use crate::base::error::{Code, Error};

/// The prefix of all variables.
pub(crate) const PREFIX: &str = "CONSENSUS_";

/// The variable with the path of the configuration file.
pub(super) const CONFIG: &str = "CONSENSUS_CONFIG";

/// Variables that are not settings: the path of the file, the seeds for tests of `#[simulate]`, and
/// the key of remote clients.
pub(crate) const ADDITIONAL: [&str; 4] =
    [CONFIG, "CONSENSUS_SEED", "CONSENSUS_SEEDS", crate::config::constants::CLIENT_KEY];

/// Returns a name as it is written in a variable.
pub(super) fn to_variable_case(name: &str) -> String {
    let in_sections = name.replace('.', "__");
    let spell = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' };
    in_sections.chars().map(spell).collect()
}

/// Returns the variable for a name in these sections.
pub(crate) fn variable(parts: &[&str]) -> String {
    let parts: Vec<String> = parts.iter().map(|part| to_variable_case(part)).collect();
    format!("{PREFIX}{}", parts.join("__"))
}

/// Reads all variables with the prefix.
pub(super) fn read(
    variables: impl IntoIterator<Item = (OsString, OsString)>,
    layers: &mut Layers,
    problems: &mut Vec<Error>,
) {
    let mut variables: Vec<_> = variables
        .into_iter()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
        .filter(|(name, _)| name.starts_with(PREFIX) && !ADDITIONAL.contains(&&**name))
        .collect();
    sorted::sort(&mut variables);
    for (name, value) in variables {
        let origin = Origin::Environment(name.clone());
        let Ok(value) = value.into_string() else {
            let message = format!("the value of {name} is not valid UTF-8; set it again");
            problems.push(Error::new(Code::Config, message));
            continue;
        };
        let small = name[PREFIX.len()..].to_ascii_lowercase();
        let parts: Vec<&str> = small.split("__").collect();
        match SettingName::parse(&parts, Spelling::Environment) {
            Ok(setting) => {
                let added = layers.add_text(&setting, &value, &origin);
                added.unwrap_or_else(|error| problems.push(error));
            }
            Err(reason) => {
                let message = format!(
                    "{name}: {reason}; all variables that begin with {PREFIX} are read as \
                     settings, so unset it if it is not one"
                );
                problems.push(Error::new(Code::Config, message));
            }
        }
    }
}
