//! Every state of four replicas, one of them faulty, with one request and one view change.
//!
//! The correct replicas run the real code. Any message may be lost or late, and a replica may leave
//! the first view at any time. The faulty replica signs whatever helps: two batches with the
//! request, votes for both and for null, and any view change and new view that it can assemble.
//!
//! The votes for one proposal arrive together, and count as a step only if the replica then writes
//! a record. This loses nothing, since the same votes can arrive again later. Only the first
//! position is modelled, and there are no crashes.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use consensus_core::{
    codec::Encode,
    mutants::Bug,
    pbft::{
        Batch, Digest, Message, NewView, PrePrepare, PreparedProof, Record, Signed, Suspect, View,
        ViewChange,
    },
};

use crate::{
    group::{
        NOW, TIMEOUT, batch, commit, config, id, prepare, primary, proposal, propose, request,
        view_change,
    },
    replica::Replica,
};

/// The state of a correct replica. Many states of the group share it.
struct Local {
    number: u64,
    replica: Replica,
    summary: Digest,
    /// The messages that the replica has sent so far, by their encoding.
    sent: BTreeMap<Vec<u8>, Message>,
    /// The results of the steps that were tried.
    next: RefCell<BTreeMap<Digest, Option<Rc<Self>>>>,
}

/// Messages that a replica receives together.
struct Step {
    digest: Digest,
    messages: Vec<Message>,
}

impl Step {
    fn new(messages: Vec<Message>) -> Rc<Self> {
        Rc::new(Self { digest: digest_of(messages.iter().map(Encode::encoded)), messages })
    }
}

fn digest_of(parts: impl IntoIterator<Item = Vec<u8>>) -> Digest {
    Digest::of("model", &[&parts.into_iter().collect::<Vec<_>>().concat()])
}

struct Model {
    faulty: u64,
    /// The two batches, and null.
    digests: [Digest; 3],
    /// The messages that the faulty replica can send at any time.
    lies: Vec<Message>,
    /// The results of `beginnings`, which makes many signatures.
    beginnings: RefCell<BTreeMap<Digest, Vec<Rc<Step>>>>,
}

/// Returns the vote in a message: whether it is a commit, and the proposal.
fn vote_in(message: &Message) -> Option<(bool, PrePrepare)> {
    match message {
        Message::Prepare(vote) => Some((false, vote.body.0)),
        Message::Commit(vote) => Some((true, vote.body.0)),
        _ => None,
    }
}

/// Returns what a replica has done, without the signers of its proofs.
fn summary(replica: &Replica) -> Digest {
    let facts = replica.records.iter().filter_map(|(_, record)| match record {
        Record::Accepted(accepted) if accepted.body.sequence.0 == 1 => {
            Some((0, accepted.body.encoded()))
        }
        Record::Prepared(prepared) => Some((1, prepared.pre_prepare.body.encoded())),
        Record::Decided(decided) => Some((2, decided.proposal()?.digest.encoded())),
        Record::ViewChange(_) => Some((3, Vec::new())),
        Record::NewView(new_view) => Some((
            4,
            new_view.body.pre_prepares.iter().flat_map(|signed| signed.body.encoded()).collect(),
        )),
        _ => None,
    });
    digest_of(facts.map(|(kind, bytes)| [vec![kind], bytes].concat()).collect::<BTreeSet<_>>())
}

impl Model {
    fn new(faulty: u64) -> Self {
        let batches = [batch("a"), Batch { time: NOW + TIMEOUT, ..batch("a") }];
        let digests = [batches[0].digest(), batches[1].digest(), Batch::null()];
        let mut lies = Vec::new();
        for (view, at) in (0..2).flat_map(|view| (0..3).map(move |at| (view, at))) {
            let proposal = proposal(view, 1, digests[at]);
            lies.push(Message::Commit(commit(faulty, proposal)));
            lies.push(match primary(View(view)) == faulty {
                true => Message::PrePrepare(propose(proposal), batches.get(at).cloned()),
                false => Message::Prepare(prepare(faulty, proposal)),
            });
        }
        Self { faulty, digests, lies, beginnings: RefCell::default() }
    }

    /// Returns the view changes of the faulty replica: without a proof, or with the best one that
    /// it has for any proposal.
    fn faulty_view_changes(&self, messages: &[&Message]) -> Vec<Signed<ViewChange>> {
        let proofs = messages.iter().filter_map(|message| {
            let Message::PrePrepare(proposed, Some(_)) = message else { return None };
            let prepares = messages.iter().filter_map(|message| match message {
                Message::Prepare(vote) if vote.body.0 == proposed.body => Some(vote.clone()),
                _ => None,
            });
            let proof = PreparedProof {
                pre_prepare: proposed.clone(),
                prepares: prepares.take(2).collect(),
            };
            (proposed.body.view.0 == 0).then(|| vec![proof])
        });
        proofs.chain([Vec::new()]).map(|told| view_change(self.faulty, 1, told)).collect()
    }

    /// Returns the ways to begin the second view from any three view changes.
    fn beginnings(&self, messages: &[&Message]) -> Vec<Vec<Message>> {
        let mut changes = self.faulty_view_changes(messages);
        changes.extend(messages.iter().filter_map(|message| match message {
            Message::ViewChange(change) => Some(change.clone()),
            _ => None,
        }));
        let mut steps = Vec::new();
        for chosen in (0_u32..1 << changes.len()).filter(|bits| bits.count_ones() == 3) {
            let chosen: Vec<_> = (0..changes.len())
                .filter(|at| chosen >> at & 1 == 1)
                .map(|at| changes[at].clone())
                .collect();
            if primary(View(1)) != self.faulty {
                steps.push(chosen.into_iter().map(Message::ViewChange).collect());
                continue;
            }
            for digest in self.digests.map(Some).into_iter().chain([None]) {
                let pre_prepares =
                    digest.map(|digest| propose(proposal(1, 1, digest))).into_iter().collect();
                let new_view =
                    NewView { view: View(1), view_changes: chosen.clone(), pre_prepares };
                steps.push(vec![Message::NewView(config(self.faulty).sign(new_view))]);
            }
        }
        steps
    }

    /// Returns the groups of messages that any replica may receive next.
    fn steps(&self, group: &[Rc<Local>]) -> Vec<Rc<Step>> {
        let sent: BTreeMap<_, _> = group.iter().flat_map(|local| &local.sent).collect();
        let messages: Vec<&Message> = sent.into_values().chain(&self.lies).collect();
        let of_first_view = |message: &&Message| match message {
            Message::PrePrepare(proposed, _) => proposed.body.view.0 == 0,
            Message::Prepare(vote) => vote.body.0.view.0 == 0,
            other => matches!(other, Message::ViewChange(_)),
        };
        let first: Vec<_> = messages.iter().copied().filter(of_first_view).collect();
        let mut known = self.beginnings.borrow_mut();
        let known = known.entry(digest_of(first.iter().map(|message| message.encoded())));
        let mut steps = known
            .or_insert_with(|| self.beginnings(&first).into_iter().map(Step::new).collect())
            .clone();
        let mut votes: BTreeMap<_, Vec<Message>> = BTreeMap::new();
        for message in messages {
            match vote_in(message) {
                Some((kind, vote)) => {
                    votes.entry((kind, vote.view, vote.digest)).or_default().push(message.clone())
                }
                None => steps.push(Step::new(vec![message.clone()])),
            }
        }
        steps.into_iter().chain(votes.into_values().map(Step::new)).collect()
    }

    /// Returns the number of states, and the views in which a batch was decided.
    ///
    /// # Panics
    /// If two correct replicas decide differently.
    fn explore(&self) -> (usize, BTreeSet<u64>) {
        let replicas = (1..=4)
            .filter(|node| *node != self.faulty)
            .map(|node| Local::new(node, Replica::new(node), BTreeMap::new()));
        let mut open = vec![replicas.collect::<Vec<_>>()];
        let timeout = [3, 4].map(|from| Message::Suspect(config(from).sign(Suspect(View(1)))));
        let always = [timeout.to_vec(), vec![Message::Request(request(1, "a"))]].map(Step::new);
        let mut seen = BTreeSet::new();
        let mut views = BTreeSet::new();
        while let Some(group) = open.pop() {
            let records = group.iter().flat_map(|local| &local.replica.records);
            let decided: Vec<PrePrepare> = records
                .filter_map(|(_, record)| match record {
                    Record::Decided(proof) => proof.proposal().copied(),
                    _ => None,
                })
                .collect();
            assert!(
                decided.iter().all(|proposal| proposal.digest == decided[0].digest),
                "{decided:?}"
            );
            views.extend(decided.iter().map(|proposal| proposal.view.0));
            for step in self.steps(&group).iter().chain(&always) {
                for (at, local) in group.iter().enumerate() {
                    let mut tried = local.next.borrow_mut();
                    let after = tried
                        .entry(step.digest)
                        .or_insert_with(|| local.deliver(self.faulty, &step.messages));
                    let Some(after) = after else { continue };
                    let mut next = group.clone();
                    next[at] = Rc::clone(after);
                    if seen.insert(next.iter().map(|local| local.summary).collect::<Vec<_>>()) {
                        open.push(next);
                    }
                }
            }
        }
        (seen.len(), views)
    }
}

impl Local {
    fn new(number: u64, replica: Replica, sent: BTreeMap<Vec<u8>, Message>) -> Rc<Self> {
        Rc::new(Self {
            number,
            summary: summary(&replica),
            replica,
            sent,
            next: RefCell::default(),
        })
    }

    /// Returns the state after the replica has received messages; `None` if it has written nothing.
    fn deliver(&self, from: u64, messages: &[Message]) -> Option<Rc<Self>> {
        let mut replica = self.replica.clone();
        let mut sent = Vec::new();
        for message in messages {
            replica.receive(from, message.clone());
            sent.extend(replica.sent());
            replica.persist_all();
        }
        if replica.records.len() == self.replica.records.len() || replica.view() > 1 {
            return None;
        }
        let is_modelled = |message: &Message| match message {
            Message::PrePrepare(proposed, batch) => {
                proposed.body.sequence.0 == 1 && batch.is_some()
            }
            Message::ViewChange(change) => change.signer == id(self.number),
            other => matches!(other, Message::NewView(_)) || vote_in(other).is_some(),
        };
        let sent = sent
            .into_iter()
            .filter(|(message, _)| is_modelled(message))
            .map(|(message, _)| (message.encoded(), message));
        Some(Self::new(self.number, replica, self.sent.clone().into_iter().chain(sent).collect()))
    }
}

// Goal: the correct replicas agree, whether the first primary, the second, or a backup is faulty.
#[test]
fn soak_replicas_agree_in_every_state() {
    for faulty in 1..=3 {
        let (states, views) = Model::new(faulty).explore();
        eprintln!("replica {faulty} is faulty: {states} states");
        assert_eq!(views, BTreeSet::from([0, 1]));
    }
}

// Goal: the model reaches the states in which a wrong view change breaks the agreement.
#[test]
fn model_finds_bugs() {
    use consensus_core::pbft::Mutant::{NewViewNotRecomputed, PreparedForgotten, PreparedNotTold};
    for (mutant, faulty) in
        [(PreparedForgotten, 3), (NewViewNotRecomputed, 2), (PreparedNotTold, 1)]
    {
        assert!(
            crate::active_bug::with(Some(Bug::Pbft(mutant)), || Model::new(faulty).explore())
                .is_err(),
            "{mutant:?}"
        );
    }
}
