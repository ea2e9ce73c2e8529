//! One more replica of each group, which applies each entry as soon as any node has. The invariants
//! of hand-overs are checked on these.

use std::collections::BTreeMap;

use consensus_core::{
    Decided, GroupId, Key,
    effects::Item,
    internal::{Checks, check_replica},
    regions::root_of,
    replica::{AnyReplica, Reply, Versions},
    spans::{Layout, Mutant, Ownership, Phase, Span, SpanMap, settle},
    transaction::Parts,
};

use crate::list::{KEYS, List, STATE, states, with_bug};

/// The states, timers and versions of a span.
type Data = (Vec<(String, List)>, Vec<Item>, Versions);

pub(crate) struct Groups {
    pub(crate) layout: Layout,
    pub(crate) bug: Option<Mutant>,
    pub(crate) replicas: BTreeMap<String, Box<AnyReplica>>,
    /// What each hand-over has released; `None` if it was aborted.
    pub(crate) decided: BTreeMap<u64, Option<Data>>,
}

impl Clone for Groups {
    fn clone(&self) -> Self {
        Self {
            replicas: self
                .replicas
                .iter()
                .map(|(name, replica)| (name.clone(), replica.copy()))
                .collect(),
            decided: self.decided.clone(),
            ..*self
        }
    }
}

impl Groups {
    pub(crate) fn new(layout: Layout, bug: Option<Mutant>) -> Self {
        Self { layout, bug, replicas: BTreeMap::new(), decided: BTreeMap::new() }
    }

    pub(crate) fn get(&mut self, name: &str) -> &mut Box<AnyReplica> {
        self.replicas
            .entry(name.into())
            .or_insert_with(|| with_bug(STATE.replica(GroupId::named(name)), self.bug))
    }

    fn data(&self, name: &str, span: &Span) -> Data {
        let replica = &self.replicas[name];
        let lists = states(replica)
            .clone()
            .into_iter()
            .filter(|(key, _)| self.layout.is_in(key.as_bytes(), span));
        let timers =
            replica.effects().timers().iter().filter(|timer| self.layout.is_in(timer.key(), span));
        (lists.collect(), timers.cloned().collect(), replica.versions())
    }

    pub(crate) fn apply(&mut self, name: &str, entry: &Decided) -> Option<Reply> {
        let replica = self.get(name);
        let before = replica.ownership().cloned();
        let reply = replica.apply(entry);
        check_replica(replica, Checks::CorrectProgram).unwrap();
        let after = replica.ownership().cloned();
        assert!(
            states(replica).values().all(|list| !list.has_gone_back),
            "an index or a time decreases"
        );
        if let Some((before, after)) = before.zip(after).filter(|(a, b)| a != b) {
            self.check_step(name, &before, &after);
            self.check_owners(root_of(name).0);
        }
        reply
    }

    fn check_step(&mut self, name: &str, before: &Ownership, after: &Ownership) {
        match (&before.phase, &after.phase) {
            (_, Phase::Released(_)) => {
                let span = &after.given.as_ref().unwrap().span;
                for key in KEYS.iter().filter(|key| self.layout.is_in(key.as_bytes(), span)) {
                    assert!(
                        self.replicas[name]
                            .lock_holder(&Parts::of_key(Some(Key::new(key))))
                            .is_none(),
                        "a released key is locked"
                    );
                }
                assert!(
                    self.decided.insert(after.last, Some(self.data(name, span))).is_none(),
                    "an aborted hand-over is released"
                );
            }
            (Phase::Frozen(_), _) | (Phase::Copying(_), Phase::Idle) => {
                drop(self.decided.insert(after.last, None))
            }
            (Phase::Loaded(span), Phase::Idle) if after.epoch == after.last => assert_eq!(
                self.decided.get(&after.last),
                Some(&Some(self.data(name, span))),
                "the activated data is the released data"
            ),
            _ => {}
        }
    }

    fn check_owners(&self, root: &str) {
        let all = Vec::from_iter(
            self.replicas
                .iter()
                .filter(|(name, _)| root_of(name).0 == root)
                .map(|(_, replica)| replica.ownership().cloned()),
        );
        let mut is_owned = SpanMap::new(false);
        for own in all.iter().flatten() {
            let staged = match &own.phase {
                Phase::Loaded(span) if matches!(self.decided.get(&own.last), Some(Some(_))) => {
                    Some(span)
                }
                _ => None,
            };
            for span in own.span.iter().chain(staged) {
                assert!(
                    is_owned.within(span).all(|(_, is_taken)| !is_taken),
                    "two groups have a position"
                );
                is_owned.set(span, true);
            }
        }
        assert_eq!(is_owned.only(), Some(&true), "each position is owned, or staged and released");
        let (_, gaps) = settle(self.layout, &all);
        assert_eq!(gaps, [], "a backup has each position");
    }

    /// Returns the states of all groups, while no hand-over runs.
    pub(crate) fn lists(&self) -> BTreeMap<String, List> {
        let mut all = BTreeMap::new();
        for (key, list) in self.replicas.values().flat_map(|replica| states(replica).clone()) {
            assert!(all.insert(key, list).is_none(), "two groups keep a key");
        }
        all
    }
}
