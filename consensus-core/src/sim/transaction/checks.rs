//! Compares each entry that a group applies, each query that it answers, and its state with the
//! model.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{
    accounts::{Account, Command},
    calls::{ACCOUNTS, Act, Step, name},
    model::{Contradiction, Site},
    world::World,
};
use crate::{
    base::{
        codec::{Decode, put_u64},
        msgpack::read_value,
    },
    sim::common::{
        failure::{Failure, Flaw},
        trace::What,
    },
    state::{
        keyed::ForKey,
        replica::{Body, Envelope, GroupCommand, Rejection, Reply},
        transaction::{Answer, TransactionCommand, TransactionQuery},
    },
};

/// Returns the number of the account with this name.
fn account_of(name: &str) -> usize {
    name.trim_start_matches('a').parse().unwrap_or(ACCOUNTS)
}

impl<const LAZY: bool> World<LAZY> {
    /// Checks an entry that a group has applied.
    pub(super) fn check_entry(
        &mut self,
        group: usize,
        entry: &Bytes,
        reply: Option<&Reply>,
    ) -> Result<(), Failure> {
        let Some(simulated) = self.groups.get(group) else { return Ok(()) };
        let replica = simulated.server.replica();
        let site = Site { group, index: replica.applied(), now: replica.now() };
        let Some((reply, envelope)) = reply.zip(Envelope::of_entry(entry.clone()).ok()) else {
            let what = format!("group {group} cannot read entry {}", site.index);
            return Err(self.failure(Flaw::Divergence, what));
        };
        let mut request = Vec::new();
        let command = match envelope.body {
            Body::Open => return Ok(()),
            Body::InSession { session, request: number, command, .. } => {
                put_u64(&mut request, session.0);
                put_u64(&mut request, number.0);
                command
            }
            Body::Keyed { key, command, .. } => {
                request.extend_from_slice(&key);
                command
            }
        };
        self.note(Some(group), [4, site.index.0, u64::from(reply.is_ok())], || What::Apply {
            index: site.index.0,
            text: text(&command, reply),
        });
        self.check_reply(site, request.into(), command, reply)
            .map_err(|(flaw, what)| self.failure(flaw, what))?;
        self.check_state(group)
    }

    /// Checks the reply to a request, which must take effect once.
    fn check_reply(
        &mut self,
        site: Site,
        request: Bytes,
        command: Bytes,
        reply: &Reply,
    ) -> Result<(), Contradiction> {
        if matches!(reply, Err(Rejection::Locked | Rejection::AlreadyAnswered)) {
            return Ok(());
        }
        if let Some(first) = self.model.replies.get(&(site.group, request.clone())) {
            let what = || format!("a request to group {} has two replies", site.group);
            return if first == reply { Ok(()) } else { Err((Flaw::ExactlyOnce, what())) };
        }
        self.model.replies.insert((site.group, request), reply.clone());
        if GroupCommand::is_encoded_in(&command) {
            let command = GroupCommand::decode_all(command).ok();
            let answer =
                reply.as_ref().ok().and_then(|encoded| Answer::decode_all(encoded.clone()).ok());
            return match command.zip(answer) {
                Some((
                    GroupCommand::Transaction(command)
                    | GroupCommand::ScopedTransaction(command, _),
                    answer,
                )) => self.check_transaction(site, command, answer),
                Some(_) | None => {
                    let what = format!("group {} answers a transaction with {reply:?}", site.group);
                    Err((Flaw::Invariant, what))
                }
            };
        }
        let Ok(ForKey(name, command)) = read_value::<ForKey<Command>>(&command) else {
            return Err((Flaw::Invariant, "a command cannot be read".to_owned()));
        };
        let step = Step { account: account_of(&name), act: Act::Change(command) };
        let expected = self.model.carry_out_alone(site, step, self.now);
        if reply.as_ref() == Ok(&expected) {
            return Ok(());
        }
        let what = format!("group {} gives a reply to {command:?} that does not fit", site.group);
        Err((Flaw::Linearizability, what))
    }

    fn check_transaction(
        &mut self,
        site: Site,
        command: TransactionCommand,
        answer: Answer,
    ) -> Result<(), Contradiction> {
        if let TransactionCommand::Prepare { id, .. } | TransactionCommand::Commit { id, .. } =
            &command
        {
            self.model.vote(*id, site.group);
        }
        match (command, answer) {
            (TransactionCommand::Begin { id, .. }, Answer::Done | Answer::Accepted { .. }) => {
                self.model.begin_key(id)
            }
            (TransactionCommand::Prepare { id, .. }, Answer::Accepted { replies }) => {
                self.model.prepare(id, site, replies);
            }
            (
                TransactionCommand::Commit { id, replies: others, .. },
                Answer::Accepted { replies },
            ) => self.model.commit(id, site, &replies, &others)?,
            (
                TransactionCommand::Begin { id, .. }
                | TransactionCommand::Prepare { id, .. }
                | TransactionCommand::Commit { id, .. },
                Answer::Repeated { replies, others },
            ) if !self.model.is_repeated(id, &replies, &others) => {
                let what = format!("{id:?} gets other replies than the committed attempt");
                return Err((Flaw::ExactlyOnce, what));
            }
            (_, _) => {}
        }
        Ok(())
    }

    /// Checks that a request that begins to wait for a lock completes no cycle of transactions that
    /// wait for each other without a limit.
    pub(super) fn check_waiting(&mut self, group: usize, entry: &Bytes) -> Result<(), Failure> {
        let entry = GroupCommand::in_entry(entry);
        let Some(
            &(TransactionCommand::Prepare { id, .. }
            | TransactionCommand::Commit { id, waits: true, .. }),
        ) = entry.as_ref().and_then(GroupCommand::transaction)
        else {
            return Ok(());
        };
        self.model.wait(id, group);
        let mut next = vec![id];
        let mut seen = BTreeSet::new();
        while let Some(waiting) = next.pop() {
            for (group, account) in self.model.waits_for(waiting) {
                let group = self.groups.get(group);
                let lock = group.and_then(|group| Some((group, group.parts.get(account)?)));
                let holder =
                    lock.and_then(|(group, part)| group.server.replica().lock_holder(part));
                if holder == Some(id) && waiting != id && self.checks_invariants {
                    let what = format!("{id:?} and {waiting:?} wait for each other");
                    return Err(self.failure(Flaw::Liveness, what));
                }
                next.extend(holder.filter(|holder| seen.insert(*holder)));
            }
        }
        Ok(())
    }

    /// Checks the answer to a query of a caller or a transaction.
    pub(super) fn check_query(
        &mut self,
        group: usize,
        query: &Bytes,
        reply: &Reply,
    ) -> Result<(), Failure> {
        let Some(simulated) = self.groups.get(group) else { return Ok(()) };
        let replica = simulated.server.replica();
        let site = Site { group, index: replica.applied(), now: replica.now() };
        let (queries, replies) = match (query.split_first(), reply) {
            (_, Err(_)) | (None, _) => return Ok(()),
            (Some((mark, rest)), Ok(answer)) if GroupCommand::is_encoded_in(&[*mark]) => {
                let query = TransactionQuery::decode_all(Bytes::copy_from_slice(rest));
                let answer = Answer::decode_all(answer.clone());
                match (query, answer) {
                    (Ok(TransactionQuery::Read(queries)), Ok(Answer::Accepted { replies })) => {
                        (queries, replies)
                    }
                    (_, _) => return Ok(()),
                }
            }
            (Some(_), Ok(reply)) => (vec![query.clone()], vec![reply.clone()]),
        };
        for (query, reply) in queries.iter().zip(replies) {
            let query = read_value::<ForKey<super::accounts::Query>>(query);
            let account = query.map_or(ACCOUNTS, |ForKey(name, _)| account_of(&name));
            let step = Step { account, act: Act::Read };
            if self.model.carry_out_alone(site, step, self.now) != reply {
                let what = format!("a query gets an old state of account {account} of {group}");
                return Err(self.failure(Flaw::Linearizability, what));
            }
        }
        Ok(())
    }

    /// Checks that the state of a group equals the model, apart from accounts that are locked by a
    /// committed transaction.
    pub(super) fn check_state(&self, at: usize) -> Result<(), Failure> {
        if !self.checks_invariants {
            return Ok(());
        }
        let Some(group) = self.groups.get(at) else {
            return Ok(());
        };
        let nothing = Account::default();
        for (account, part) in group.parts.iter().enumerate() {
            let holder = group.server.replica().lock_holder(part);
            if holder.is_some_and(|id| self.model.is_committed(id)) {
                continue;
            }
            let state = group
                .server
                .replica()
                .machine()
                .typed::<super::accounts::Accounts>()
                .states()
                .get(&name(account))
                .unwrap_or(&nothing);
            let expected = self.model.account(at, account);
            if *state != expected {
                let what = format!(
                    "account {account} of group {at}, locked by {holder:?}, is {state:?}, and not \
                     {expected:?}"
                );
                return Err(self.failure(Flaw::Divergence, what));
            }
        }
        Ok(())
    }
}

/// Describes an entry and its reply.
#[cfg_attr(not(feature = "mutants"), inline)]
fn text(command: &Bytes, reply: &Reply) -> String {
    let answer = reply.as_ref().map(|reply| Answer::decode_all(reply.clone()));
    match GroupCommand::decode_all(command.clone()) {
        Ok(command) => format!("{command:?}: {answer:?}"),
        Err(_) => format!("{:?}", read_value::<ForKey<Command>>(command)),
    }
}
