//! The invariants of correct replicas, checked from their records and messages after each step.

use std::collections::{BTreeMap, VecDeque};

use super::{
    Pbft, describe,
    evidence::Evidence,
    keys::Digest,
    message::{Checkpoint, Commit, Message, PrePrepare, Sequence, Signed, View},
    record::Record,
    state::State,
    transition::{PACKED, succession_in},
};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        membership::{Membership, voters::NodeId},
        process::{Effect, Token},
    },
    protocols::sim_hooks::log::{Broken, Judge},
};

/// Watches the correct replicas of a group.
#[derive(Clone, Debug, Default)]
pub struct Observer {
    /// The members of the latest epoch that a correct replica has entered.
    membership: Membership,
    epochs: BTreeMap<u64, EpochObserver>,
    /// The checkpoints of correct replicas, in all epochs.
    checkpoints: BTreeMap<Sequence, Checkpoint>,
    /// The keyring of each epoch that has begun by a change.
    keyrings: BTreeMap<u64, Digest>,
}

/// Watches the votes of one epoch. The next epoch uses the positions after the stop again.
#[derive(Clone, Debug, Default)]
struct EpochObserver {
    /// The position of the previous epoch's stop. A new replica may not know it yet.
    start: Sequence,
    replicas: SortedMap<NodeId, DiskMirror>,
    /// The decision at each position, in the earliest view that has made it.
    decided: BTreeMap<Sequence, PrePrepare>,
    /// The commits in the proofs of these decisions.
    commits: BTreeMap<Sequence, Vec<Signed<Commit>>>,
}

/// What a replica has made durable, even if it was compacted since.
#[derive(Clone, Debug, Default)]
struct DiskMirror {
    unsynced: VecDeque<(Token, Fact)>,
    view: View,
    accepted: BTreeMap<(Sequence, View), Digest>,
    prepared: BTreeMap<Sequence, View>,
    last_decided: Sequence,
    has_durable_facts: bool,
}

#[derive(Clone, Copy, Debug)]
enum Fact {
    View(View),
    Accepted(PrePrepare),
    Prepared(PrePrepare),
    Decided(Sequence),
}

fn require(holds: bool, what: impl FnOnce() -> String) -> Result<(), Broken> {
    if holds { Ok(()) } else { Err(Broken { what: what(), evidence: Vec::new() }) }
}

impl Observer {
    /// Checks what a new record says across epochs: there is one state at each position, and one
    /// keyring in each epoch.
    #[cfg_attr(not(feature = "mutants"), inline)]
    fn check_across_epochs(&mut self, state: &State, record: &Record) -> Result<(), Broken> {
        let node = state.config.id();
        if let Record::Checkpoint(own) = record {
            let known = self.checkpoints.entry(own.body.sequence()).or_insert(own.body);
            require(*known == own.body, || {
                format!("the state of {node} at {} differs from another's", own.body.snapshot)
            })?;
        }
        let Some(succession) = succession_in(record) else { return Ok(()) };
        for proof in &succession.proofs {
            let epoch = proof.next.epoch();
            let keyring = *self.keyrings.entry(epoch).or_insert_with(|| proof.next.digest());
            let signed = self.checkpoints.get(&proof.sequence());
            let is_signed = proof.checkpoints.iter().all(|vote| Some(&vote.body) == signed);
            require(is_signed && keyring == proof.next.digest(), || {
                format!("{node} enters epoch {epoch} with a proof that no correct replica signed")
            })?;
        }
        if self.keyrings.keys().next_back() == Some(&state.config.keyring().epoch()) {
            self.membership = state.membership().after_joint();
        }
        Ok(())
    }

    /// Returns the observer of a replica's epoch.
    fn epoch_of(&mut self, state: &State) -> &mut EpochObserver {
        let epoch = self.epochs.entry(state.config.keyring().epoch()).or_default();
        epoch.start = epoch.start.max(state.config.start());
        epoch
    }
}

impl EpochObserver {
    /// Checks a new record. Returns the facts in it.
    #[cfg_attr(not(feature = "mutants"), inline)]
    fn check_record(&mut self, state: &State, record: &Record) -> Result<Vec<Fact>, Broken> {
        let node = state.config.id();
        match record {
            Record::Accepted(proposed) => return Ok(vec![Fact::Accepted(proposed.body)]),
            Record::ViewChange(change) => return Ok(vec![Fact::View(change.body.view)]),
            Record::Stable(proof) => return Ok(vec![Fact::Decided(proof.sequence())]),
            Record::NewView(begun) => {
                let accepted =
                    begun.body.pre_prepares.iter().map(|proposed| Fact::Accepted(proposed.body));
                return Ok([Fact::View(begun.body.view)].into_iter().chain(accepted).collect());
            }
            Record::Prepared(proof) => return Ok(vec![Fact::Prepared(proof.pre_prepare.body)]),
            Record::Decided(proof) => {
                let Some(proposal) = proof.proposal() else { return Ok(Vec::new()) };
                self.check_decision(node, *proposal, &proof.commits)?;
                return Ok(vec![Fact::Decided(proposal.sequence)]);
            }
            Record::Batch(PACKED, _) => {}
            Record::Batch(_, batch) => {
                let verifier = state.config.verifier();
                let is_signed =
                    batch.requests.iter().all(|request| verifier.is_signed_request(request));
                require(is_signed, || {
                    format!("{node} accepts a request that no client has signed")
                })?;
            }
            Record::Watermark(proof) => {
                let is_decided =
                    proof.sequence() <= self.start || self.decided.contains_key(&proof.sequence());
                require(is_decided, || format!("the watermark of {node} is beyond all decisions"))?;
            }
            Record::Evidence(evidence) => {
                let is_faulty = !self.replicas.contains_key(&evidence.replica());
                require(is_faulty, || format!("a correct replica is accused: {evidence}"))?;
            }
            Record::Keyring(_) | Record::Checkpoint(_) => {}
        }
        Ok(Vec::new())
    }

    #[cfg_attr(not(feature = "mutants"), inline)]
    fn durable(&mut self, node: NodeId, upto: Token) -> Result<(), Broken> {
        let Some(disk) = self.replicas.get_mut(&node) else { return Ok(()) };
        while let Some((_, fact)) = disk.unsynced.pop_front_if(|(token, _)| *token <= upto) {
            disk.add(node, fact)?;
            if let Fact::Accepted(new) = fact
                && let Some(old) = self.decided.get(&new.sequence)
            {
                require(new.view <= old.view || new.digest == old.digest, || {
                    let new = describe::proposal(&new);
                    let old = describe::proposal(old);
                    format!("{node} accepts {new}, although {old} was decided")
                })?;
            }
        }
        Ok(())
    }

    /// Checks agreement. If it is broken, the two proofs show which replicas have lied.
    #[cfg_attr(not(feature = "mutants"), inline)]
    fn check_decision(
        &mut self,
        node: NodeId,
        proposal: PrePrepare,
        commits: &[Signed<Commit>],
    ) -> Result<(), Broken> {
        let known = self.decided.entry(proposal.sequence).or_insert(proposal);
        let earlier = self.commits.entry(proposal.sequence).or_insert_with(|| commits.to_vec());
        if known.digest == proposal.digest {
            known.view = known.view.min(proposal.view);
            return Ok(());
        }
        let contradiction = |vote: &Signed<Commit>| {
            let mut of_signer = earlier.iter().filter(|commit| commit.signer == vote.signer);
            let first = of_signer.find(|commit| commit.body.0.view == proposal.view)?;
            Some(Evidence::Commits(first.clone(), vote.clone()).to_string())
        };
        let new = describe::proposal(&proposal);
        let known = describe::proposal(known);
        let what = format!("{node} decides {new}, but another replica has decided {known}");
        Err(Broken { what, evidence: commits.iter().filter_map(contradiction).collect() })
    }
}

impl DiskMirror {
    #[cfg_attr(not(feature = "mutants"), inline)]
    fn add(&mut self, node: NodeId, fact: Fact) -> Result<(), Broken> {
        self.has_durable_facts = true;
        match fact {
            Fact::View(view) => self.view = self.view.max(view),
            Fact::Decided(sequence) => self.last_decided = self.last_decided.max(sequence),
            Fact::Prepared(proposal) => {
                self.prepared.insert(proposal.sequence, proposal.view);
            }
            Fact::Accepted(proposal) => {
                let known = self
                    .accepted
                    .entry((proposal.sequence, proposal.view))
                    .or_insert(proposal.digest);
                require(*known == proposal.digest && proposal.view == self.view, || {
                    format!(
                        "{node} accepts {} after another batch or view",
                        describe::proposal(&proposal)
                    )
                })?;
            }
        }
        Ok(())
    }

    /// Returns whether all that a message of this replica promises is durable.
    #[cfg_attr(not(feature = "mutants"), inline)]
    fn allows(&self, from: NodeId, message: &Message) -> bool {
        match message {
            Message::PrePrepare(proposed, _) => self.has_accepted(proposed.body),
            Message::Prepare(vote) => self.has_accepted(vote.body.0),
            Message::Commit(vote) => {
                self.prepared.get(&vote.body.0.sequence) >= Some(&vote.body.0.view)
            }
            Message::Executed(vote) => self.last_decided >= vote.body.0,
            Message::ViewChange(change) => change.signer != from || self.view >= change.body.view,
            Message::NewView(begun) => self.view >= begun.body.view,
            Message::Request(_)
            | Message::Checkpoint(_)
            | Message::Stable(_)
            | Message::Progress(_)
            | Message::Watermark(_)
            | Message::Suspect(_)
            | Message::FetchDecisions(_)
            | Message::Decisions(_)
            | Message::FetchBatch(..)
            | Message::Batch(..)
            | Message::FetchState(..)
            | Message::StatePart(_)
            | Message::Evidence(_) => true,
        }
    }

    fn has_accepted(&self, proposal: PrePrepare) -> bool {
        self.accepted.get(&(proposal.sequence, proposal.view)) == Some(&proposal.digest)
    }
}

impl Judge<Pbft> for Observer {
    #[cfg_attr(not(feature = "mutants"), inline)]
    fn recovered(&mut self, Pbft { state, .. }: &Pbft) -> Result<(), Broken> {
        let node = state.config.id();
        if self.membership.is_empty() {
            self.membership = state.config.log.membership.clone();
        }
        self.durable(node, state.records.last)?;
        for (epoch, observer) in &mut self.epochs {
            let Some(disk) = observer.replicas.get_mut(&node) else { continue };
            disk.unsynced.clear();
            require(*epoch <= state.config.keyring().epoch() || !disk.has_durable_facts, || {
                format!("{node} has forgotten that it has voted in epoch {epoch}")
            })?;
        }
        let disk = self.epoch_of(state).replicas.entry(node).or_default();
        let mut prepared = disk.prepared.range(state.low_position().next()..);
        let has_votes = prepared.all(|(sequence, view)| {
            state.slots.get(sequence).is_some_and(|slot| slot.prepared_in() == Some(*view))
        });
        require(state.view == disk.view && has_votes, || {
            format!("{node} has forgotten its view or a vote")
        })
    }

    #[cfg_attr(not(feature = "mutants"), inline)]
    fn stepped(
        &mut self,
        Pbft { state, .. }: &Pbft,
        effects: &[Effect<Pbft>],
    ) -> Result<(), Broken> {
        for effect in effects {
            if let Effect::Persist { token, record } = effect {
                self.check_across_epochs(state, record)?;
                let epoch = self.epoch_of(state);
                let facts = epoch.check_record(state, record)?;
                let disk = epoch.replicas.entry(state.config.id()).or_default();
                disk.unsynced.extend(facts.into_iter().map(|fact| (*token, fact)));
            }
        }
        Ok(())
    }

    fn leased(&mut self, _: NodeId, _: Time, _: Option<Time>) -> Result<(), Broken> {
        Ok(())
    }

    fn membership(&self) -> &Membership {
        &self.membership
    }

    fn pending(&self) -> Vec<Membership> {
        Vec::new()
    }

    fn durable(&mut self, node: NodeId, upto: Token) -> Result<(), Broken> {
        self.epochs.values_mut().try_for_each(|epoch| epoch.durable(node, upto))
    }

    /// A message does not name its epoch, and may have waited for the disk across a change.
    #[cfg_attr(not(feature = "mutants"), inline)]
    fn sent(&mut self, from: NodeId, _: NodeId, message: &Message) -> Result<(), Broken> {
        let mut disks = self.epochs.values().filter_map(|epoch| epoch.replicas.get(&from));
        require(disks.any(|disk| disk.allows(from, message)), || {
            format!("{from} sends {} before it is durable", describe::message(message))
        })
    }
}
