//! How a function starts other runs, and gets their endings. `brood.rs` has the replicated side.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consensus_core::STATE_KEY_BYTES_MAX;
use twox_hash::XxHash3_64;

use super::{
    brood::{Brood, Launch},
    definition::{Stop, Workflow, encode_input},
    flow::Flow,
    history::{Ending, Kind, Occurrence, Outcome},
    limits::{CHILDREN_MAX, LAUNCH_BYTES_MAX, PARENT_KEY_BYTES_MAX, RESULT_BYTES_MAX},
    replay::{Halt, Request},
    runs::Runs,
    state::Run,
    values::read_stored,
};
use crate::{
    base::error::{Error, Result},
    replicated::family::Family,
};

/// What an encoded pair of a key and an input takes besides them.
const PAIR_BYTES: usize = 5;

const REASON_NOT_KEPT: &str =
    "too many children have failed to keep each reason; see `workflow show`";

/// How a run stands to the runs that it starts.
#[derive(Clone, Copy)]
#[cfg_attr(not(feature = "schedules"), expect(dead_code))]
pub(super) enum Bond {
    Parent,
    /// It ignores their endings, and never uses a key twice.
    Schedule {
        waits: bool,
    },
}

impl Flow {
    /// Starts a run of a workflow exactly once, and waits for its end, whatever that is. Write
    /// `.await?.output()?` to fail if the child has failed.
    ///
    /// A cancellation of this run is passed on to the child. If the key has a run already, nothing is
    /// started, and the ending is a failure that says so.
    ///
    /// # Errors
    /// [`Stop::Cancelled`] if this run was cancelled before. The child was not started then.
    pub async fn child<C: Workflow>(
        &mut self,
        name: &'static str,
        runs: &Family<Run<C>>,
        key: impl Into<String>,
        input: C,
    ) -> Result<Ending<C::Output>, Stop> {
        let mut endings = self.children(name, runs, [(key, input)]).await?;
        Ok(endings.pop().expect("each child has an ending"))
    }

    /// Does what [`child`](Self::child) does for up to 10,000 keys and inputs at once. It waits for all
    /// children, also if one fails, and returns their endings in the given order.
    ///
    /// # Errors
    /// Those of [`child`](Self::child).
    pub async fn children<C: Workflow>(
        &mut self,
        name: &'static str,
        runs: &Family<Run<C>>,
        children: impl IntoIterator<Item = (impl Into<String>, C)>,
    ) -> Result<Vec<Ending<C::Output>>, Stop> {
        let children = Vec::from_iter(children.into_iter().map(|(key, input)| (key.into(), input)));
        if children.is_empty() {
            return Ok(Vec::new());
        }
        let outcome = self.launch(name, runs, &children, Bond::Parent).await?;
        let members = Brood::of_outcome(&outcome).map(|brood| brood.members).unwrap_or_default();
        let count = members.len();
        let mut by_key = BTreeMap::from_iter(members);
        let mut endings = Vec::with_capacity(count);
        for (key, _) in &children {
            let recorded = by_key.remove(key).flatten().filter(|_| count == children.len());
            match read_ending::<C>(recorded) {
                Ok(ending) => endings.push(ending),
                Err(reason) => {
                    let error = format!("at the child {key:?} of {name:?}, {reason}");
                    return self.replay.halt(Halt::Fault(error)).await;
                }
            }
        }
        Ok(endings)
    }

    /// Starts runs, unless the history has done so. Returns the outcome of that operation.
    pub(super) async fn launch<C: Workflow>(
        &mut self,
        name: &'static str,
        runs: &Family<Run<C>>,
        children: &[(String, C)],
        bond: Bond,
    ) -> Result<Outcome, Stop> {
        let mut request = Request::new(Kind::Children, name, None);
        if self.replay.is_beyond_history() {
            let encoded = children.iter().map(|(key, input)| {
                let blame = |error: Error| Error::invalid(format!("{key:?}: {}", error.message()));
                let checked = encode_input(input).map_err(blame)?;
                Ok((key.clone(), checked))
            });
            let encoded: Result<Vec<_>> = encoded.collect();
            let launch = encoded.and_then(|all| self.plan(name, &Runs::of_family(runs), all, bond));
            let context = format_args!("the children {name:?} cannot be started");
            request.children = Some(self.or_stuck(context, launch).await);
        }
        match self.perform(request).await {
            Outcome::Cancelled => Err(Stop::Cancelled),
            outcome => Ok(outcome),
        }
    }

    fn plan(
        &self,
        name: &str,
        runs: &Runs,
        children: Vec<(String, Bytes)>,
        bond: Bond,
    ) -> Result<Launch> {
        if runs.hosted_roots().next().is_none() {
            return Err(Error::invalid(
                "their family must come from `node.family`, not from `connect`",
            ));
        }
        if self.key().len() > PARENT_KEY_BYTES_MAX {
            return Err(Error::invalid(format!(
                "a parent's key may have {PARENT_KEY_BYTES_MAX} bytes"
            )));
        }
        check_children(&children)?;
        let assignment = &self.replay.assignment;
        let history = &self.replay.history;
        let occurrence = match bond {
            Bond::Parent => history.occurrence(history.entries.len(), name),
            // A restored schedule may skip dates, and must still give each one its former origin.
            Bond::Schedule { .. } => Occurrence::default(),
        };
        let launch = Launch {
            family: runs.name().to_owned(),
            family_of_parent: assignment.family.to_string(),
            origin: XxHash3_64::oneshot(assignment.idempotency_key(name, &occurrence).as_bytes()),
            children,
            is_detached: matches!(bond, Bond::Schedule { waits: false }),
            ignores_endings: matches!(bond, Bond::Schedule { .. }),
        };
        if history.result_bytes() + launch.bytes_of_outcome() > RESULT_BYTES_MAX {
            return Err(Error::invalid(
                "the history has no room for them; call `flow.restart` before",
            ));
        }
        Ok(launch)
    }
}

fn check_children(children: &[(String, Bytes)]) -> Result {
    let count = children.len();
    let sizes = children.iter().map(|(key, input)| key.len() + input.len() + PAIR_BYTES);
    let bytes: usize = sizes.sum();
    if count > CHILDREN_MAX || bytes > LAUNCH_BYTES_MAX {
        return Err(Error::invalid(format!(
            "they are {count}, with {bytes} bytes of keys and inputs, and the limits are \
             {CHILDREN_MAX} and {LAUNCH_BYTES_MAX}; let each child start a share of them"
        )));
    }
    let mut keys = BTreeSet::new();
    for (key, _) in children {
        if key.len() > STATE_KEY_BYTES_MAX {
            return Err(Error::invalid(format!("a key may have {STATE_KEY_BYTES_MAX} bytes")));
        }
        if !keys.insert(key) {
            return Err(Error::invalid(format!(
                "two have the key {key:?}; give each child its own"
            )));
        }
    }
    Ok(())
}

fn read_ending<C: Workflow>(recorded: Option<Ending<Bytes>>) -> Result<Ending<C::Output>, String> {
    match recorded {
        None => Err("the history has other children; deploy code that names the same keys".into()),
        Some(Ending::Completed(output)) if output.is_empty() => Err(format!(
            "the outputs exceed the {RESULT_BYTES_MAX} bytes of a history; read them with `workflow \
             wait`, use `workflow abandon`, and let future children store their results elsewhere"
        )),
        Some(Ending::Failed(reason)) if reason.is_empty() => {
            Ok(Ending::Failed(REASON_NOT_KEPT.to_owned()))
        }
        Some(ending) => ending.try_map(|output| {
            let unreadable = |error| format!("deploy code that can read its output: {error}");
            read_stored(&output, true).map_err(unreadable)
        }),
    }
}
