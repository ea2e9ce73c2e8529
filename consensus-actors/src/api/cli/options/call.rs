//! The options of `call` and `delete`.

use clap::{Args, ValueEnum};
use consensus_core::eventual::{Level, SessionToken};

use super::{Target, argument};

#[derive(Debug, Args)]
pub(in crate::api::cli) struct Call {
    /// The group.
    pub(in crate::api::cli) group: String,
    /// The command or query.
    pub(in crate::api::cli) name: String,
    /// The arguments, such as by=1.
    #[arg(value_name = "NAME=VALUE", value_parser = argument)]
    pub(in crate::api::cli) arguments: Vec<(String, String)>,
    /// The key of the state, if the group is a family with a state for each key.
    #[arg(long, value_name = "KEY")]
    pub(in crate::api::cli) key: Option<String>,
    /// Applies the command only once, even if you retry it with this key.
    #[arg(long, value_name = "KEY")]
    pub(in crate::api::cli) idempotency_key: Option<String>,
    /// The freshness that a query requires: linearizable, lease, stale or after, or in an eventual
    /// group one, quorum or all. It overrides the level that the query declares.
    #[arg(long, value_enum, value_name = "LEVEL")]
    pub(in crate::api::cli) read: Option<Read>,
    /// How many replicas of an eventual group must store the command before it returns: one, quorum
    /// or all. Default: one.
    #[arg(long, value_name = "LEVEL")]
    pub(in crate::api::cli) write: Option<Level>,
    /// The maximum age of the state for --read stale, such as 250ms.
    #[arg(long, value_name = "DURATION", required_if_eq("read", "stale"))]
    pub(in crate::api::cli) max_lag: Option<String>,
    /// The token of an earlier call: a session token, or the commit token for --read after. With
    /// --output json, each reply shows its token.
    #[arg(long, value_name = "TOKEN", required_if_eq("read", "after"))]
    pub(in crate::api::cli) token: Option<String>,
    #[command(flatten)]
    pub(in crate::api::cli) target: Target,
}

#[derive(Debug, Args)]
pub(in crate::api::cli) struct Delete {
    /// The group.
    pub(in crate::api::cli) group: String,
    /// The key of the state, if the group is a family with a state for each key.
    #[arg(long, value_name = "KEY")]
    pub(in crate::api::cli) key: Option<String>,
    /// Deletes all states whose keys begin with this text, one by one. Without --yes, it only counts
    /// them.
    #[arg(long, value_name = "TEXT", conflicts_with = "key")]
    pub(in crate::api::cli) prefix: Option<String>,
    /// Confirms --prefix.
    #[arg(long, requires = "prefix")]
    pub(in crate::api::cli) yes: bool,
    /// How many replicas of an eventual group must store the deletion: one, quorum or all. Default:
    /// one.
    #[arg(long, value_name = "LEVEL")]
    pub(in crate::api::cli) write: Option<Level>,
    /// The session token of an earlier call. The deletion then covers everything that this earlier
    /// call wrote or read.
    #[arg(long, value_name = "TOKEN")]
    pub(in crate::api::cli) token: Option<SessionToken>,
    #[command(flatten)]
    pub(in crate::api::cli) target: Target,
}

/// The level of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(in crate::api::cli) enum Read {
    /// Sees everything that was answered before the call.
    Linearizable,
    /// Like linearizable, as long as clocks differ by no more than the setting clock_drift.
    Lease,
    /// Sees a state that is at most --max-lag old.
    Stale,
    /// Sees the effect of the command that returned --token.
    After,
    /// In an eventual group: asks one replica.
    One,
    /// In an eventual group: merges a majority of the replicas.
    Quorum,
    /// In an eventual group: merges all replicas.
    All,
}

impl Call {
    /// Returns the HTTP headers for the level and the token.
    ///
    /// # Errors
    /// If `--max-lag` is given without its level, or the token is invalid.
    pub(in crate::api::cli) fn headers(&self) -> Result<Vec<(&'static str, String)>, String> {
        let token = self.token.as_ref().and_then(|token| token.parse::<SessionToken>().ok());
        let session =
            token.filter(|token| token.commit_token().is_none() || self.read != Some(Read::After));
        let commit_token = if session.is_none() { self.token.as_ref() } else { None };
        let read = match (self.read, &self.max_lag, commit_token) {
            (None | Some(Read::After), None, None) => None,
            (Some(Read::Linearizable), None, None) => Some("linearizable".to_owned()),
            (Some(Read::Lease), None, None) => Some("lease".to_owned()),
            (Some(Read::Stale), Some(max_lag), None) => Some(format!("stale {max_lag}")),
            (Some(Read::After), None, Some(token)) => Some(format!("after {token}")),
            (Some(Read::One), None, None) => Some(Level::One.to_string()),
            (Some(Read::Quorum), None, None) => Some(Level::Quorum.to_string()),
            (Some(Read::All), None, None) => Some(Level::All.to_string()),
            _ => {
                return Err("--max-lag needs --read stale, and --token a token from a reply".into());
            }
        };
        let read = read.map(|level| ("Consensus-Read", level));
        Ok(read.into_iter().chain(write_headers(self.write, session.as_ref())).collect())
    }
}

impl Delete {
    /// Returns the HTTP headers for the level and the token.
    pub(in crate::api::cli) fn headers(&self) -> Vec<(&'static str, String)> {
        write_headers(self.write, self.token.as_ref())
    }
}

fn write_headers(
    level: Option<Level>,
    token: Option<&SessionToken>,
) -> Vec<(&'static str, String)> {
    let level = level.map(|level| ("Consensus-Write", level.to_string()));
    level.into_iter().chain(token.map(|token| ("Session-Token", token.to_string()))).collect()
}
