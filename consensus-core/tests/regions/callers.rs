//! The callers. Each is a future that the world polls, and routes by what its node knows.

use std::{
    cell::{RefCell, RefMut},
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    rc::Rc,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    GroupId, NodeId, Outcome, ReadLevel, Time,
    client::{Ask, CallError},
    effects::{EffectQuery, EventPage, Kind, Start},
    msgpack::read_value,
    regions::{Command, root_of},
    scan::{KeyPage, KeyRange},
    sim::Random,
    spans::{Owner, Ownership, Routes, Span, SpanMap},
};
use serde::de::DeserializeOwned;

use crate::{
    history::History,
    id,
    list::{Change, KEYS, command, query, root_of_key},
    world::{NODES, TICK},
};

/// The place for the result of a call. If the node drops its copy, the outcome is unknown.
pub(crate) type Slot = Rc<RefCell<Option<Result<Bytes, CallError>>>>;

pub(crate) enum Caller {
    User(Slot),
    /// A step of a move, with the command that follows it.
    Step(Option<Command>),
    Driver,
}

/// What the callers share with the world.
pub(crate) struct Shared {
    pub(crate) now: Time,
    pub(crate) random: Random,
    pub(crate) history: History,
    pub(crate) routes: BTreeMap<NodeId, BTreeMap<GroupId, Arc<Routes>>>,
    pub(crate) deleted: BTreeSet<GroupId>,
    pub(crate) calls: Vec<(NodeId, GroupId, Ask, Slot)>,
}

#[derive(Clone)]
pub(crate) struct User {
    pub(crate) node: NodeId,
    pub(crate) shared: Rc<RefCell<Shared>>,
}

pub(crate) fn result_in(slot: &Slot) -> Option<Result<Bytes, CallError>> {
    let lost = Err(CallError::Deadline { leader: None, outcome: Outcome::Unknown });
    slot.borrow().clone().or_else(|| (Rc::strong_count(slot) == 1).then_some(lost))
}

fn read(query: Bytes) -> Ask {
    Ask::Query { query, level: ReadLevel::Linearizable }
}

impl User {
    pub(crate) fn shared(&self) -> RefMut<'_, Shared> {
        self.shared.borrow_mut()
    }

    pub(crate) fn below(&self, end: u64) -> u64 {
        self.shared().random.below(end)
    }

    pub(crate) fn any_key(&self) -> &'static str {
        KEYS[self.below(KEYS.len() as u64) as usize]
    }

    pub(crate) async fn sleep(&self, time: Duration) {
        let until = self.shared().now + time;
        poll_fn(|_| if self.shared().now >= until { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Waits for up to so many ticks, and then calls another node.
    pub(crate) async fn change_node(&mut self, ticks: u64) {
        self.sleep(TICK * (1 + self.below(ticks) as u32)).await;
        self.node = id(1 + self.below(NODES));
    }

    pub(crate) async fn send(&self, group: GroupId, ask: Ask) -> Result<Bytes, CallError> {
        let slot = Slot::default();
        self.shared().calls.push((self.node, group, ask, Rc::clone(&slot)));
        poll_fn(|_| result_in(&slot).map_or(Poll::Pending, Poll::Ready)).await
    }

    fn routes(&self, root: GroupId) -> Arc<Routes> {
        Arc::clone(&self.shared().routes[&self.node][&root])
    }

    pub(crate) fn owner(&self, key: &str) -> Owner {
        let routes = self.routes(root_of_key(key));
        routes.owners.of_key(routes.layout, key.as_bytes()).clone()
    }

    pub(crate) fn learn(&self, span: &Span, owner: &Owner) {
        let mut shared = self.shared();
        let root = GroupId::named(root_of(&owner.name).0);
        Arc::make_mut(shared.routes.get_mut(&self.node).unwrap().get_mut(&root).unwrap())
            .learn(span, owner);
    }

    async fn ask<T: DeserializeOwned>(&self, owner: &Owner, query: EffectQuery) -> Option<T> {
        Some(read_value(&self.send(owner.group(), read(query.to_request())).await.ok()?).unwrap())
    }

    /// Calls the owner of a key, and follows its hints.
    async fn call(&self, key: &str, ask: Ask) -> Result<usize, Outcome> {
        for _ in 0..5 {
            let owner = self.owner(key);
            match self.send(owner.group(), ask.clone()).await {
                Err(CallError::Moved(Outcome::NotApplied)) => {}
                result => {
                    return result
                        .map(|reply| read_value(&reply).unwrap())
                        .map_err(|error| error.outcome());
                }
            }
            let answer: Option<Option<Ownership>> = self.ask(&owner, EffectQuery::Ownership).await;
            let Some(ownership) = answer.flatten() else { continue };
            for (span, new_owner) in ownership.owners(&owner.name) {
                self.learn(span, &new_owner);
            }
        }
        Err(Outcome::NotApplied)
    }

    pub(crate) async fn add(self, key: &'static str) {
        let number = self.shared().history.begin(key, true);
        let result = self.call(key, Ask::Command(command(key, Change::Add(number)))).await;
        self.shared().history.end(number, result);
    }

    pub(crate) async fn run_any(mut self) {
        let key = self.any_key();
        let other = self.any_key();
        let kind = self.below(16);
        let number = self.shared().history.begin(key, kind > 2);
        let result = match kind {
            0..=2 => self.call(key, read(query(key))).await,
            3 => self
                .call(key, Ask::Command(command(key, Change::AddLater(number))))
                .await
                .and(Err(Outcome::Applied)),
            4..=6 => self
                .call(other, Ask::Command(command(other, Change::Send(key.into(), number))))
                .await
                .and(Err(Outcome::Applied)),
            7 => {
                for _ in 0..3 {
                    let ask = Ask::Keyed {
                        key: number.to_string().into(),
                        command: command(key, Change::Add(number)),
                    };
                    if let Ok(length) = self.call(key, ask).await {
                        self.shared().history.end(number, Ok(length));
                    }
                    self.change_node(80).await;
                }
                return;
            }
            8 | 9 => {
                let key = format!("{key}-");
                self.call(&key, Ask::Command(command(&key, Change::Toggle))).await.ok();
                return;
            }
            10 => return self.scan(root_of_key(key)).await.unwrap_or_default(),
            11 | 12 => return self.transact([key, other]).await,
            _ => return self.add(key).await,
        };
        self.shared().history.end(number, result);
    }

    async fn scan(&self, root: GroupId) -> Option<()> {
        let known = self.shared().history.seen.clone();
        let mut found = Vec::new();
        let mut next = Some(String::new());
        while let Some(start) = next {
            let range = KeyRange { start, limit: 4, ..KeyRange::default() };
            let mut pages = Vec::new();
            for (span, owner) in self.routes(root).owners.parts() {
                pages.push(
                    self.ask::<KeyPage>(owner, EffectQuery::Scan(range.clone()).within(&span))
                        .await?,
                );
            }
            let count = pages.iter().flat_map(|page| &page.entries).count();
            assert_eq!(
                BTreeSet::from_iter(pages.iter().flat_map(|page| &page.entries)).len(),
                count,
                "a scan has a key twice"
            );
            let page = KeyPage::merge(pages, range.limit);
            found.extend(page.entries.into_iter().map(|(key, _)| key));
            next = page.next;
        }
        for (key, _) in known.iter().filter(|(key, count)| **count > 0 && root_of_key(key) == root)
        {
            assert_eq!(
                found.iter().filter(|found_key| found_key == key).count(),
                1,
                "a scan has each key once"
            );
        }
        Some(())
    }

    /// Reads the events of a root for ever, with one cursor on changing nodes.
    pub(crate) async fn subscribe(mut self, root: GroupId) {
        let mut cursor = SpanMap::new(0);
        loop {
            self.change_node(30).await;
            for (span, after) in cursor.clone().parts() {
                for (span, owner) in self.routes(root).owners.within(&span) {
                    let query = EffectQuery::Events { key: None, start: Start::After(*after) };
                    let Some(page) = self.ask::<EventPage>(owner, query.within(&span)).await else {
                        continue;
                    };
                    assert_eq!(page.after, *after, "a cursor stays valid");
                    cursor.set(&span, page.upto);
                    for event in page.items.iter().filter(|entry| entry.kind() == Kind::Event) {
                        self.shared()
                            .history
                            .events
                            .entry(event.key_text().into())
                            .or_default()
                            .push(read_value(event.value()).unwrap());
                    }
                }
            }
        }
    }
}
