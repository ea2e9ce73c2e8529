//! Hosts the real coordinator for a caller, and finishes transactions for the leaders.

use std::time::Duration;

use consensus_core::{
    GroupId, Outcome,
    client::Ask,
    codec::{Decode, Encode},
    internal::check_coordinator,
    replica::GroupCommand,
    transaction::{
        Action, Answer, Call, Coordinator, Decision, Effect, Event, Participant, Role,
        TransactionCommand as Entry, TransactionId, TransactionKey, Verdict, Vote,
    },
};

use crate::{
    callers::User,
    list::{Change, command},
    node::wall,
};

fn vote(answer: &Result<Answer, Outcome>) -> Vote {
    match answer {
        Ok(Answer::Accepted { .. }) => Vote::Yes,
        Ok(_) | Err(Outcome::NotApplied) => Vote::No,
        Err(_) => Vote::Lost,
    }
}

impl User {
    async fn enter(&self, group: GroupId, entry: Entry) -> Result<Answer, Outcome> {
        if self.shared().deleted.contains(&group) {
            return Ok(Answer::of_deleted_group(&entry));
        }
        let reply =
            self.send(group, Ask::Command(GroupCommand::Transaction(entry).encoded().into())).await;
        reply.map(|bytes| Answer::decode_all(bytes).unwrap()).map_err(|error| error.outcome())
    }

    /// Adds a number to each of two keys. With an idempotency key, it is sent three times.
    pub(crate) async fn transact(mut self, keys: [&'static str; 2]) {
        let numbers = keys.map(|key| self.shared().history.begin(key, true));
        self.shared().history.transactions.push(numbers);
        let name = (self.below(2) == 0).then(|| format!("{}{}", self.any_key(), numbers[0]));
        for _ in 0..if name.is_some() { 3 } else { 1 } {
            let outcome = match self.attempt(keys, numbers, name.as_deref()).await {
                Some(Verdict::Committed | Verdict::CommittedWithoutReplies) => {
                    Some(Outcome::Applied)
                }
                None | Some(Verdict::Unknown) => None,
                Some(_) => name.is_none().then_some(Outcome::NotApplied),
            };
            for (number, outcome) in numbers.into_iter().zip(outcome) {
                self.shared().history.end(number, Err(outcome));
            }
            self.change_node(80).await;
        }
    }

    async fn attempt(
        &self,
        keys: [&str; 2],
        numbers: [usize; 2],
        name: Option<&str>,
    ) -> Option<Verdict> {
        let mut branches = std::collections::BTreeMap::<_, Vec<_>>::new();
        for (key, number) in keys.into_iter().zip(numbers) {
            branches
                .entry(self.owner(key).group())
                .or_default()
                .push(Call::Command(command(key, Change::Add(number))));
        }
        let id = TransactionId(self.below(u64::MAX).into());
        let expires = wall(self.shared().now) + Duration::from_secs(1);
        let last = *branches.keys().last()?;
        let key = name.map(|name| TransactionKey::claim(name.as_bytes(), 0));
        let home = name.map_or(last, |name| self.owner(name).group());
        if let Some(key) = key.clone()
            && let Answer::Repeated { .. } =
                self.enter(home, Entry::Begin { id, key }).await.ok()?
        {
            return Some(Verdict::Committed);
        }
        let own = (home == last).then(|| branches.remove(&home)).flatten();
        let groups = Vec::from_iter(branches.keys().copied());
        let mut effects = Vec::new();
        let mut verdict = None;
        let roles = groups.iter().map(|_| Role::Group).chain(own.iter().map(|_| Role::Home));
        let mut coordinator = Coordinator::start(roles.collect(), true, false, &mut effects);
        // The coordinator may fail before any effect.
        while !effects.is_empty() && self.below(30) > 0 {
            let event = match effects.remove(0) {
                Effect::Prepare { participant: at, waits } => {
                    let calls = branches[&groups[at]].clone();
                    let prepare =
                        Entry::Prepare { reports_time: false, id, home, expires, waits, calls };
                    Event::Voted(at, vote(&self.enter(groups[at], prepare).await))
                }
                Effect::Commit => {
                    let commit = Entry::Commit {
                        id,
                        expires,
                        waits: true,
                        key: key.clone(),
                        calls: own.clone().unwrap_or_default(),
                        participants: groups.iter().copied().map(Participant::Group).collect(),
                        replies: Default::default(),
                        procedure: None,
                    };
                    Event::Decided(vote(&self.enter(home, commit).await))
                }
                Effect::Finish(at, decision)
                    if self.enter(groups[at], Entry::Finish { id, decision }).await.is_ok() =>
                {
                    Event::Finished(at)
                }
                Effect::Answer(answer) => {
                    verdict = Some(answer);
                    continue;
                }
                // The leaders do the rest.
                _ => break,
            };
            coordinator.on_event(event, &mut effects);
            check_coordinator(&coordinator).unwrap();
        }
        verdict
    }

    pub(crate) async fn recover(self, group: GroupId, action: Action) -> Result<Answer, Outcome> {
        match action {
            Action::Resolve { id, home, expires } => {
                match self.enter(home, Entry::Resolve { id, expires }).await? {
                    Answer::Decided(Some(decision)) => {
                        self.enter(group, Entry::Finish { id, decision }).await
                    }
                    other => Ok(other),
                }
            }
            Action::Finish { id, participants } => {
                for participant in participants {
                    let Participant::Group(branch) = participant else { unreachable!() };
                    self.enter(branch, Entry::Finish { id, decision: Decision::Commit }).await?;
                }
                self.enter(group, Entry::Forget { ids: vec![id] }).await
            }
            Action::Override { .. } => unreachable!(),
        }
    }
}
