//! The sources of settings: command-line options, environment variables and a file.

use std::{ffi::OsString, fs, io, path::PathBuf};

use super::{
    environment, file,
    key::Key,
    layers::{Layers, Origin},
    setting_name::{AppliesTo, SettingName, Spelling},
};
use crate::base::error::{Code, Error};

/// The file that is read if it exists and no other file is named.
const FILE: &str = "consensus.toml";

/// The maximum size of a configuration file. A longer file is refused.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The settings on the command line.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources {
    /// The file in `--config`.
    pub(crate) file: Option<PathBuf>,
    /// The options, in order of precedence.
    pub(crate) flags: Vec<Flag>,
}

/// A command-line option with its value.
#[derive(Clone, Debug)]
pub(crate) enum Flag {
    /// `--heartbeat 100ms`
    ForKey(&'static Key, String),
    /// `--set group.hits.deadline=1s`
    Set(String),
}

/// The configuration file, and the option or variable that names it, if any.
struct ConfigFile {
    path: PathBuf,
    named_by: Option<&'static str>,
}

impl Sources {
    /// Reads all sources.
    ///
    /// # Errors
    /// [`Code::Config`] for each value that cannot be read, is unknown, or fails the check of its
    /// setting.
    pub(crate) fn read(&self) -> Result<Layers, Vec<Error>> {
        self.read_with(std::env::vars_os())
    }

    pub(super) fn read_with(
        &self,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Layers, Vec<Error>> {
        let config_file = self.config_file();
        let mut layers = Layers::default();
        let mut problems = Vec::new();
        for flag in &self.flags {
            flag.add_to(&mut layers, &mut problems);
        }
        environment::read(variables, &mut layers, &mut problems);
        match config_file.read() {
            Ok(Some(text)) => {
                let path = config_file.path.display().to_string().into();
                file::read(&path, &text, &mut layers, &mut problems);
            }
            Ok(None) => {}
            Err(error) => problems.push(error),
        }
        if problems.is_empty() { Ok(layers) } else { Err(problems) }
    }

    /// Returns the arguments that give `serve` these sources. Each value is attached with `=`,
    /// because it may begin with a dash.
    pub(crate) fn arguments(&self) -> Vec<OsString> {
        let flags = self.flags.iter().map(|flag| match flag {
            Flag::ForKey(key, text) => format!("--{}={text}", key.flag()),
            Flag::Set(text) => format!("--set={text}"),
        });
        let mut arguments = Vec::from_iter(flags.map(OsString::from));
        if let Some(file) = &self.file {
            let mut argument = OsString::from("--config=");
            argument.push(file);
            arguments.push(argument);
        }
        arguments
    }

    fn config_file(&self) -> ConfigFile {
        if let Some(path) = &self.file {
            return ConfigFile { path: path.clone(), named_by: Some("--config") };
        }
        match std::env::var_os(environment::CONFIG) {
            Some(path) => ConfigFile { path: path.into(), named_by: Some(environment::CONFIG) },
            None => ConfigFile { path: FILE.into(), named_by: None },
        }
    }
}

impl ConfigFile {
    /// Reads the file. Returns `None` if it does not exist and was not named explicitly.
    fn read(&self) -> Result<Option<String>, Error> {
        let failed = |reason: String| {
            let by = self.named_by.map(|by| format!(" ({by})")).unwrap_or_default();
            let message = format!(
                "cannot read the configuration {}{by}: {reason}; name a file that can be read",
                self.path.display()
            );
            Error::new(Code::Config, message)
        };
        match fs::metadata(&self.path) {
            Ok(metadata) if metadata.len() > FILE_BYTES_MAX => {
                let bytes = metadata.len();
                let reason = format!("it has {bytes} bytes, but the limit is {FILE_BYTES_MAX}");
                return Err(failed(reason));
            }
            Err(error) if self.named_by.is_none() && error.kind() == io::ErrorKind::NotFound => {
                return Ok(None);
            }
            Ok(_) | Err(_) => {}
        }
        fs::read_to_string(&self.path).map(Some).map_err(|error| failed(error.to_string()))
    }
}

impl Flag {
    fn add_to(&self, layers: &mut Layers, problems: &mut Vec<Error>) {
        let done = match self {
            Self::ForKey(key, text) => {
                let setting = SettingName { key, applies_to: AppliesTo::All, peer: None };
                layers.add_text(&setting, text, &Origin::Flag(format!("--{}", key.flag())))
            }
            Self::Set(text) => add_set_option(text, layers),
        };
        done.unwrap_or_else(|error| problems.push(error));
    }
}

fn add_set_option(text: &str, layers: &mut Layers) -> Result<(), Error> {
    let refused = |reason: &str| Error::new(Code::Config, format!("--set {text:?}: {reason}"));
    let Some((name, value)) = text.split_once('=') else {
        return Err(refused("write it as KEY=VALUE, such as group.hits.deadline=2s"));
    };
    let parts: Vec<&str> = name.trim().split('.').collect();
    let setting = SettingName::parse(&parts, Spelling::File).map_err(|reason| refused(&reason))?;
    layers.add_text(&setting, value.trim(), &Origin::Flag("--set".to_owned()))
}
