//! Command-line options for the settings in the table.

use std::{path::PathBuf, sync::LazyLock};

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, parser::ValueSource};

use crate::config::{
    Flag, Key, Sources,
    table::{DATA, TABLE},
};

/// The command-line option of a setting. clap needs texts that live as long as the program.
struct SettingFlag {
    key: &'static Key,
    name: String,
    summary: String,
    doc: String,
}

static FLAGS: LazyLock<Vec<SettingFlag>> = LazyLock::new(|| {
    let of_nodes = TABLE.iter().filter(|key| key.is_for_nodes());
    let flag = |key: &&'static Key| {
        let default = key.default.map(|text| format!(" [default: {text}]")).unwrap_or_default();
        let summary = format!("{}{default}", key.summary());
        SettingFlag { key, name: key.flag(), summary, doc: format!("{}{default}", key.doc()) }
    };
    of_nodes.map(flag).collect()
});

const AFTER_HELP: &str = "Each setting can also be set by an environment variable, \
                          such as CONSENSUS_HEARTBEAT, or in consensus.toml, such as \
                          heartbeat.\nOptions take precedence over variables, and variables over \
                          the file.";

/// The configuration file, and an option for each setting of nodes and groups.
#[derive(Debug, Default)]
pub(super) struct Settings<const IS_FOR_DEV: bool = false>(pub(super) Sources);

/// The same options for `dev`. Those that it chooses itself are hidden, and are parsed only to be
/// refused with advice.
pub(super) type DevSettings = Settings<true>;

/// The configuration file.
#[derive(Debug, Default, Args)]
pub(super) struct Configured {
    /// The configuration file to read.
    ///
    /// Default: the file in CONSENSUS_CONFIG, then consensus.toml if it exists.
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
}

impl<const IS_FOR_DEV: bool> Settings<IS_FOR_DEV> {
    fn flags() -> impl Iterator<Item = &'static SettingFlag> {
        // `dev` has a `--data` of its own, for the directories of all nodes.
        FLAGS.iter().filter(|flag| !(IS_FOR_DEV && *flag.key == DATA.key))
    }
}

impl<const IS_FOR_DEV: bool> Args for Settings<IS_FOR_DEV> {
    fn augment_args(command: Command) -> Command {
        let command = Configured::augment_args(command);
        let flag = |flag: &'static SettingFlag| {
            Arg::new(flag.key.name)
                .long(flag.name.as_str())
                .value_name(flag.key.kind.placeholder())
                // An invalid value must be refused with the same error as in the environment or the
                // file.
                .allow_negative_numbers(true)
                .hide(IS_FOR_DEV && flag.key.advice_for_dev.is_some())
                .help(flag.summary.as_str())
                .long_help(flag.doc.as_str())
        };
        let set = Arg::new("set")
            .long("set")
            .value_name("KEY=VALUE")
            .action(ArgAction::Append)
            .help("Sets any key by its name in the file, such as group.hits.deadline=2s");
        command.args(Self::flags().map(flag)).arg(set).after_help(AFTER_HELP)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const IS_FOR_DEV: bool> FromArgMatches for Settings<IS_FOR_DEV> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut settings = Self::default();
        settings.update_from_arg_matches(matches)?;
        Ok(settings)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.file = Configured::from_arg_matches(matches)?.config;
        // The option of a setting takes precedence over --set.
        for SettingFlag { key, .. } in Self::flags() {
            if matches.value_source(key.name) == Some(ValueSource::CommandLine)
                && let Some(text) = matches.get_one::<String>(key.name)
            {
                self.0.flags.push(Flag::ForKey(key, text.clone()));
            }
        }
        let mut keys = Vec::new();
        for text in matches.get_many::<String>("set").into_iter().flatten() {
            let key = text.split('=').next().unwrap_or_default().trim();
            if keys.contains(&key) {
                let message = format!("--set names {key} twice; leave one out\n");
                return Err(clap::Error::raw(clap::error::ErrorKind::ArgumentConflict, message));
            }
            keys.push(key);
            self.0.flags.push(Flag::Set(text.clone()));
        }
        Ok(())
    }
}
