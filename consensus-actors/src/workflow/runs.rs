//! The runs of any workflow, for the code that does not know its types.

use std::{ops::Bound, sync::Arc};

use bytes::Bytes;
use consensus_core::{GroupId, ReadLevel, WallTime, client::Ask, index, sorted::SortedSet};

use super::{
    answers::GivenAnswer,
    commands::{Command, Query, Receipt, Reply},
    definition::Workflow,
    history::Ending,
    questions::{answer_in, wait_for_answer},
    state::{BY_STATUS, BY_VERSION, EncodedEnding, Run},
    view::{Status, Summary},
};
use crate::{
    base::{
        error::{Code, Error, Result},
        runtime::join_all,
    },
    config::sharding::{family_or_own_name, group_name, group_of},
    group::calls::{
        call::{Call, Reads},
        encoding::{command_request, decode, encode},
        key_sink::KeySink,
        pending_call::CallSink,
    },
    node::Shared,
    replicated::{
        family::Family,
        lookup::{conditions::keep_encoded, plan::LookupPlan},
        scan::Page,
    },
};

/// An order for all runs is sent to so many at once.
const ORDERS_AT_ONCE: usize = 250;

/// A family of runs.
pub(crate) struct Runs {
    /// The groups with which the family was founded.
    roots: Vec<Arc<dyn CallSink>>,
}

/// What an operator can order for all runs at once.
#[derive(Clone, Copy)]
pub(crate) enum BulkOrder {
    ReleaseHeld,
    RetryStuck,
    RetryFailed,
    Pause,
    Resume,
}

impl BulkOrder {
    /// Returns the name of the command that each run gets.
    pub(crate) fn operation(self) -> &'static str {
        match self {
            Self::ReleaseHeld => "release",
            Self::RetryStuck | Self::RetryFailed => "retry",
            Self::Pause => "pause",
            Self::Resume => "resume",
        }
    }
}

impl Runs {
    pub(super) fn of_family<W: Workflow>(family: &Family<Run<W>>) -> Self {
        Self { roots: family.sinks() }
    }

    pub(crate) fn named(node: &Shared, name: &str) -> Result<Self> {
        let is_workflow = node.catalog.group_or_family(name)?.kind.is_workflow();
        let Some(size) = node.groups.family_size(name).filter(|_| is_workflow) else {
            return Err(not_a_workflow(name));
        };
        let root = |number| Ok(node.catalog.group(&group_name(name, number, size))?.sink());
        Ok(Self { roots: (0..size).map(root).collect::<Result<_>>()? })
    }

    /// Returns all workflows of a node.
    pub(crate) fn all(node: &Shared) -> Vec<Self> {
        let groups = node.groups.all();
        let of_workflows = groups.values().filter(|group| group.kind.is_workflow());
        let names: SortedSet<&str> =
            of_workflows.map(|group| family_or_own_name(&group.name)).collect();
        names.iter().filter_map(|name| Self::named(node, name).ok()).collect()
    }

    pub(crate) fn name(&self) -> &str {
        let first = self.roots[0].name();
        family_or_own_name(first)
    }

    pub(super) fn hosted_roots(&self) -> impl Iterator<Item = GroupId> {
        self.roots.iter().filter_map(|root| Some(root.group()?.id))
    }

    /// Returns the receiver of calls to a run.
    pub(super) fn at(&self, key: &str) -> Arc<dyn CallSink> {
        let root = &self.roots[group_of(key, self.roots.len())];
        Arc::new(KeySink::new(Arc::clone(root), key))
    }

    pub(crate) async fn summary(&self, key: &str) -> Result<Summary> {
        query::<Option<_>>(&self.at(key), &Query::Summary {}).await?.ok_or_else(unknown_run)
    }

    pub(crate) async fn wait(&self, key: &str) -> Result<Ending<Bytes>> {
        wait_for_end(&self.at(key)).await
    }

    pub(crate) async fn wait_for_answer(&self, key: &str, question: u64) -> Result<GivenAnswer> {
        wait_for_answer(&self.at(key), question).await
    }

    /// Returns `None` while the question is open.
    pub(crate) async fn answer(&self, key: &str, question: u64) -> Result<Option<GivenAnswer>> {
        let status = query::<Option<_>>(&self.at(key), &Query::EncodedAnswer { question }).await?;
        answer_in(status.ok_or_else(unknown_run)?)
    }

    /// Returns a page of the keys of the runs with a status.
    pub(crate) async fn with_status(
        &self,
        status: Status,
        after: Option<String>,
    ) -> Result<Page<String>> {
        let mut plan = self.lookup(status)?;
        plan.cursor = after;
        Ok(plan.page().await?.into_keys())
    }

    /// Counts the keys that have waited for their start since before `time`, among a page of those
    /// that wait.
    pub(crate) async fn count_unstarted_before(&self, time: WallTime) -> Result<usize> {
        let mut plan = self.lookup(Status::Unstarted)?;
        plan.request.query = Some(encode(&Query::Summary {})?);
        let mut count = 0;
        for (_, answer) in plan.page().await?.items {
            count += usize::from(decode::<Summary>(&answer)?.started_at < time);
        }
        Ok(count)
    }

    fn lookup(&self, status: Status) -> Result<LookupPlan> {
        let value = Bound::Included(index::encode(&status).expect("an enum can be indexed"));
        let mut plan = LookupPlan::new(self.roots.clone(), BY_STATUS);
        keep_encoded(&mut plan.request.wanted, &value, &value)?;
        Ok(plan)
    }

    /// Gives an order to a page of the runs that it concerns. Returns their keys and replies.
    pub(crate) async fn order_page(
        &self,
        order: BulkOrder,
        force: bool,
        after: Option<String>,
    ) -> Result<Page<(String, Reply)>> {
        // This index has all unfinished runs. In the other one, they move while it is read.
        let unfinished = LookupPlan::new(self.roots.clone(), BY_VERSION);
        let (mut plan, command) = match order {
            BulkOrder::ReleaseHeld => (self.lookup(Status::Held)?, Command::Release { force }),
            BulkOrder::RetryStuck => (self.lookup(Status::Stuck)?, Command::Retry { force }),
            BulkOrder::RetryFailed => (self.lookup(Status::Failed)?, Command::Retry { force }),
            BulkOrder::Pause => (unfinished, Command::Pause {}),
            BulkOrder::Resume => (self.lookup(Status::Paused)?, Command::Resume {}),
        };
        plan.cursor = after;
        let Page { items: keys, next } = plan.page().await?.into_keys();
        let mut items = Vec::new();
        for keys in keys.chunks(ORDERS_AT_ONCE) {
            let mut calls = Vec::new();
            for key in keys {
                calls.push(
                    Call::<Reply>::new(self.at(key), command_request(&command)).into_future(),
                );
            }
            for (key, reply) in keys.iter().zip(join_all(calls.into_iter()).await) {
                items.push((key.clone(), reply?));
            }
        }
        Ok(Page { items, next })
    }

    /// Gives an order to all runs that it concerns. Returns how many have accepted it.
    pub(super) async fn order_all(self, order: BulkOrder) -> Result<usize> {
        let mut after = None;
        let mut accepted = 0;
        loop {
            let Page { items, next } = self.order_page(order, false, after).await?;
            accepted += items.iter().filter(|(_, reply)| *reply == Ok(Receipt::Accepted)).count();
            after = next;
            if after.is_none() {
                return Ok(accepted);
            }
        }
    }
}

pub(super) fn query<R>(run: &Arc<dyn CallSink>, query: &Query) -> Call<R, Reads> {
    let ask = encode(query).map(|query| Ask::Query { query, level: ReadLevel::Linearizable });
    Call::new(Arc::clone(run), ask)
}

pub(super) async fn wait_for_end(run: &Arc<dyn CallSink>) -> Result<Ending<Bytes>> {
    let mut answers = query::<Option<EncodedEnding>>(run, &Query::EncodedEnding {}).watch().await?;
    loop {
        let answer = answers.try_next().await?.flatten().ok_or_else(unknown_run)?;
        if let Some(ending) = answer.ending {
            return Ok(ending);
        }
    }
}

pub(crate) fn unknown_run() -> Error {
    let message = "there is no run with this key: it was not started, or was deleted after its end";
    Error::new(Code::UnknownRun, message)
}

pub(crate) fn not_a_workflow(name: &str) -> Error {
    Error::invalid(format!("{name:?} is not a workflow; name a family of runs"))
}
