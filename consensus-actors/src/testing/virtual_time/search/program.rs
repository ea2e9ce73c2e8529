//! The program that the simulated nodes run. It is written as a user would write it.
//!
//! Each account lists the ids of all operations that have changed it. These lists show the order of
//! the operations, and whether each has taken effect once.

use std::{
    collections::BTreeSet,
    rc::Rc,
    sync::{Arc, LazyLock, Mutex},
    time::Duration,
};

use consensus_actors::{
    Family, Keyspace, Result, Storage,
    effects::{Sink, Target},
    eventual::{Counter, LastWrite},
    prelude::*,
};
use consensus_core::{Keyed, replica::Program};

use super::{
    containment::program::Fields,
    desks::Desks,
    erasure::People,
    overload::market::{self, Market, Suppliers},
    partitions::{self, program::Shop},
    payments::{self, CHARGE, INVOICE, Provider, Report},
    plan::Plan,
    tours::{Stay, Tour},
    trips::{Agency, EmptySaga, Trip},
    workflows::program::{Stage, Theatre},
};
use crate::{
    base::sync::lock,
    config::{protocols::Protocol, sharding::Sharding},
    group::hosted::HostedType,
    replicated::client::Client,
    saga::{SagaCx, Sagas, StepOutcome},
    testing::virtual_time::name_list::NameList,
};

/// The two families of accounts, which send messages to each other.
pub(super) const FAMILIES: [&str; 2] = ["left", "right"];

/// A group without keys, with a singleton.
pub(super) const LEDGER: &str = "ledger";

/// The group of the [`NameList`].
pub(super) const NAMES: &str = "name_list";

/// The group that keeps the logs of all sagas.
pub(super) const SAGAS: &str = "errands";

/// A group that a later release adds.
pub(super) const EPAXOS_GROUP: &str = "added";

/// How many of an account's notes the index `last_notes` has.
pub(super) const INDEXED_NOTES: usize = 3;

/// The padding with which the index `fragile` panics.
pub(super) const POISON: &str = "!";

const MAIL: Sink<u64> = Sink::named("mail");

/// An account notes the id of an operation with one of these bits when its message or the report of
/// its sink arrives, or when its timer fires.
pub(super) const ARRIVED: u64 = 1 << 40;
pub(super) const FIRED: u64 = 1 << 41;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(
    keyed = String,
    version = 2,
    events = Noted,
    retain(events = 100, bytes = "8KiB"),
    outbox(messages = 32, bytes = "4KiB")
)]
pub(super) struct Account {
    cents: i64,
    notes: Vec<u64>,
    events: u64,
    padding: String,
}

/// The event of an account.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, Deterministic)]
pub(super) struct Noted {
    /// Counts the events of the account from 1.
    pub(super) sequence: u64,
    pub(super) position: u64,
    pub(super) id: u64,
}

/// The reply to a command.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Receipt {
    /// The length of the account's list after the command.
    pub(super) position: u64,
    /// The result of `cx.number()`, and the sequence of the event. Zero for a command without `Cx`.
    pub(super) number: u64,
    pub(super) sequence: u64,
}

impl Account {
    fn append(&mut self, id: u64) -> Receipt {
        self.notes.push(id);
        Receipt { position: self.notes.len() as u64, number: 0, sequence: 0 }
    }

    fn append_with_event(&mut self, id: u64, cx: &mut Cx<Self>) -> Receipt {
        let Receipt { position, .. } = self.append(id);
        self.events += 1;
        cx.emit(Noted { sequence: self.events, position, id });
        Receipt { position, number: cx.number(), sequence: self.events }
    }
}

#[replicated(pub(super))]
impl Account {
    /// Has no effects, so a full outbox does not refuse it.
    #[command]
    fn touch(&mut self, id: u64) -> Receipt {
        self.append(id)
    }

    /// Only the new release of the program has this command.
    #[command(since = 2)]
    fn touch_anew(&mut self, id: u64) -> Receipt {
        self.append(id)
    }

    #[command]
    fn note(&mut self, id: u64, cx: &mut Cx<Self>) -> Receipt {
        self.append_with_event(id, cx)
    }

    /// Fails after it has changed the account and has had effects.
    #[command(atomic)]
    fn regret(&mut self, id: u64, cx: &mut Cx<Self>) -> Result<(), u64> {
        self.remind(id, Duration::ZERO, cx);
        cx.delete();
        Err(id)
    }

    /// Keeps the padding if `grows` is set. Otherwise only the log grows.
    #[command]
    fn pad(&mut self, id: u64, padding: String, grows: bool) -> Receipt {
        if grows {
            self.padding += &padding;
        }
        self.append(id)
    }

    /// Refuses a second time, as a withdrawal of the whole balance would.
    #[command(tx)]
    fn change(&mut self, id: u64, cents: i64) -> Result<Receipt, ()> {
        if self.notes.contains(&id) {
            return Err(());
        }
        self.cents += cents;
        Ok(self.append(id))
    }

    /// Like `change`, but each other change of the account turns its refusal on or off.
    #[command(tx)]
    fn change_if_covered(&mut self, id: u64, cents: i64) -> Result<Receipt, ()> {
        if self.notes.len().is_multiple_of(2) {
            return Err(());
        }
        self.change(id, cents)
    }

    #[command(tx, program_only)]
    fn grant(&mut self, id: u64) -> Receipt {
        self.append(id)
    }

    #[command]
    fn forward(&mut self, id: u64, family: u8, key: String, cx: &mut Cx<Self>) -> Receipt {
        let target = Target::<Self>::named(FAMILIES[usize::from(family)]);
        cx.send(target.at(key), account::Note { id: id | ARRIVED });
        self.append_with_event(id, cx)
    }

    #[command]
    fn mail(&mut self, id: u64, cx: &mut Cx<Self>) -> Receipt {
        cx.send(MAIL, id);
        self.append_with_event(id, cx)
    }

    #[command]
    fn pay(&mut self, id: u64, report: Report, cx: &mut Cx<Self>) -> Receipt {
        if report == Report::Reply {
            cx.send(CHARGE, id);
        } else {
            cx.send(INVOICE, (id, report));
        }
        self.append(id)
    }

    /// Does not look for a repeat, since only one reply of a sink may count.
    #[command(internal)]
    fn charged(&mut self, id: u64, cx: &mut Cx<Self>) {
        self.append_with_event(id | ARRIVED, cx);
    }

    #[command(tx, program_only)]
    fn confirm(&mut self, note: u64, cx: &mut Cx<Self>) {
        if !self.notes.contains(&note) {
            self.append_with_event(note, cx);
        }
    }

    #[command]
    fn remind(&mut self, id: u64, after: Duration, cx: &mut Cx<Self>) -> Receipt {
        cx.schedule(id.to_string(), cx.time() + after, account::Note { id: id | FIRED });
        self.append_with_event(id, cx)
    }

    /// Returns the length of the list, and its last id.
    #[query]
    fn end(&self) -> (u64, u64) {
        (self.notes.len() as u64, self.notes.last().copied().unwrap_or_default())
    }

    /// Every operation changes this value.
    #[index]
    fn length(&self) -> u64 {
        self.notes.len() as u64
    }

    /// An operation adds its id to this index, which a transaction does for several keys at once.
    #[index]
    fn last_notes(&self) -> Vec<u64> {
        self.notes.iter().rev().take(INDEXED_NOTES).copied().collect()
    }

    /// Panics while the padding ends with `POISON`.
    #[index]
    fn fragile(&self) -> bool {
        if self.padding.ends_with(POISON) {
            // Unlike `panic!`, this skips the hook that turns a panic into the failure of a run.
            std::panic::resume_unwind(Box::new(()));
        }
        true
    }

    #[query]
    fn statement(&self) -> (Vec<u64>, i64) {
        (self.notes.clone(), self.cents)
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
pub(super) struct Ledger {
    token: u64,
}

#[replicated(pub(super))]
impl Ledger {
    /// Stores a fencing token, and returns the previous one.
    #[command]
    fn sign(&mut self, token: u64) -> u64 {
        std::mem::replace(&mut self.token, token)
    }

    #[query]
    fn latest(&self) -> u64 {
        self.token
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual, keyed = String)]
pub(super) struct Page {
    visits: Counter,
    editor: LastWrite<u64>,
}

#[replicated(pub(super))]
impl Page {
    #[command]
    fn visit(&mut self, cx: &mut Cx) -> i64 {
        self.visits.add(cx, 1)
    }

    #[command]
    fn edit(&mut self, editor: u64, cx: &mut Cx) {
        self.editor.set(cx, editor);
    }

    #[query]
    fn editor(&self) -> Option<u64> {
        self.editor.get().copied()
    }

    #[query]
    #[index]
    fn visits(&self) -> i64 {
        self.visits.value()
    }
}

/// A saga that only reports that it has run.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Errand {
    pub(super) id: u64,
}

#[saga(version = 1)]
impl Errand {
    #[step(pivot)]
    async fn walk(&self, cx: &SagaCx) -> StepOutcome<()> {
        tokio::time::sleep(Duration::from_millis(300)).await;
        lock(cx.get::<SharedOutside>()).errands.insert(self.id);
        StepOutcome::Done(())
    }
}

/// What the program has done outside of the cluster.
#[derive(Default)]
pub(super) struct Outside {
    pub(super) mails: BTreeSet<u64>,
    pub(super) errands: BTreeSet<u64>,
    pub(super) desks: Desks,
    pub(super) provider: Provider,
    pub(super) suppliers: Suppliers,
    pub(super) stage: Stage,
    /// The fencing tokens with which the singleton has run.
    tokens: BTreeSet<u64>,
    /// The highest token in the clusters before the present one.
    earlier_token: u64,
}

pub(super) type SharedOutside = Arc<Mutex<Outside>>;

impl Outside {
    pub(super) fn begin_new_cluster(&mut self) {
        self.earlier_token = self.tokens.last().copied().unwrap_or_default();
        self.desks = Desks::default();
    }

    fn add_token(&mut self, token: u64) {
        let earlier = self.earlier_token;
        assert!(token > earlier, "the fencing token falls from {earlier} to {token}");
        assert!(self.tokens.insert(token), "two runs of a singleton have the token {token}");
    }
}

/// The release of the program that a node runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Release {
    pub(super) protocol: Protocol,
    pub(super) is_outdated: bool,
    pub(super) has_eventual_family: bool,
    pub(super) has_epaxos_group: bool,
    /// Whether the program hosts one more group under the cluster's protocol.
    pub(super) has_later_group: bool,
    /// Whether the program does not host the second family.
    pub(super) lacks_family: bool,
    /// Whether it hosts the people even then. Otherwise it lacks their families too.
    pub(super) keeps_people: bool,
    /// Whether the program does not register the type of trips.
    pub(super) lacks_trips: bool,
    /// Whether this is a later release, whose accounts have another form.
    pub(super) converts_states: bool,
    /// Whether this is the release whose meters have another form.
    pub(super) converts_meters: bool,
    /// What it has changed in the purses. Only this makes it another build.
    pub(super) change: Option<super::careless::program::Change>,
    pub(super) is_on_disk: bool,
}

/// What the program calls.
#[derive(Clone)]
pub(super) struct Handles {
    pub(super) node: Node,
    pub(super) families: Vec<Family<Account>>,
    pub(super) ledger: Option<LedgerClient>,
    pub(super) names: Option<Client<NameList>>,
    pub(super) pages: Option<Family<Page>>,
    pub(super) sagas: Option<Sagas>,
    pub(super) market: Option<Market>,
    pub(super) theatre: Option<Theatre>,
    pub(super) people: Option<People>,
    pub(super) fields: Option<Fields>,
    pub(super) shops: Option<Keyspace<Shop>>,
}

/// Hosts everything, as the `main` of a program would.
pub(super) async fn host(
    node: Node,
    plan: Rc<Plan>,
    release: Release,
    outside: SharedOutside,
    agency: Agency,
) -> Result<Handles> {
    let mut handles = Handles {
        node,
        families: Vec::new(),
        ledger: None,
        names: None,
        pages: None,
        sagas: None,
        market: None,
        theatre: None,
        people: None,
        fields: None,
        shops: None,
    };
    if !plan.is_lean {
        host_bank(&mut handles, release, Arc::clone(&outside)).await?;
    }
    let node = &handles.node;
    if plan.next_release.is_some() {
        super::careless::program::host(node, &plan, release).await?;
    }
    if plan.has_meters {
        super::meters::host(node, &plan, release).await?;
    }
    if plan.has_keyspace {
        handles.shops = Some(partitions::program::host(node, release).await?);
    }
    if plan.has_bad_calls {
        handles.fields = Some(Fields::host(node, &plan, release).await?);
    }
    if plan.bottlenecks.is_some() {
        let suppliers = lock(&outside).suppliers.clone();
        handles.market = Some(market::host(node, suppliers).await?);
    }
    if plan.has_people && (release.keeps_people || !release.lacks_family) {
        handles.people = Some(People::host(node, release).await?);
    }
    if plan.has_name_list {
        handles.names = Some(node.host::<NameList>(NAMES).await?);
    }
    let has_errands = !plan.is_lean && release.protocol != Protocol::Pbft;
    if has_errands || plan.has_trips {
        let mut hosting = node
            .sagas(SAGAS)
            .with(Arc::clone(&outside))
            .with(agency.client(node.id()))
            .register::<Errand>();
        if !release.lacks_trips {
            hosting = hosting.register::<Trip>().register::<EmptySaga>();
            hosting = hosting.register::<Tour>().register::<Stay>();
        }
        handles.sagas = Some(hosting.await?);
    }
    if let Some(sagas) = handles.sagas.clone().filter(|_| plan.has_workflows) {
        handles.theatre = Some(Theatre::host(node, release, sagas, outside).await?);
    }
    node.shared.finish_hosting();
    Ok(handles)
}

/// Hosts the families and the ledger, with their participants, sinks and singleton.
async fn host_bank(handles: &mut Handles, release: Release, outside: SharedOutside) -> Result {
    let node = &handles.node;
    for name in &FAMILIES[..if release.lacks_family { 1 } else { 2 }] {
        let hosting = node.family::<Account>(*name).each(move |mut group| {
            group.plan.kind = account_type(release);
            if release.is_on_disk { group.storage(Storage::Disk) } else { group }
        });
        handles.families.push(hosting.await?);
    }
    let ledger = node.host::<Ledger>(LEDGER).await?;
    if release.has_later_group {
        node.host::<Ledger>("later").await?;
    }
    if release.has_epaxos_group {
        node.host::<Ledger>(EPAXOS_GROUP).protocol(Protocol::EPaxos).await?;
    }
    if release.has_eventual_family {
        let pages = node.family::<Page>("pages").sharding(Sharding::Fixed);
        handles.pages = Some(pages.each(|group| group.protocol(Protocol::Eventual)).await?);
    }

    lock(&outside).desks.add_to(node)?;
    payments::add_sinks(node, handles.families.clone(), &outside)?;
    let post_office = Arc::clone(&outside);
    node.sink(MAIL, async move |mail| {
        lock(&post_office).mails.insert(mail.value);
        Ok(())
    })?;
    node.singleton(&ledger, "signer", async move |ledger, token| {
        lock(&outside).add_token(token.number());
        loop {
            let previous = ledger.sign(token.number()).fenced(&token).await?;
            assert!(previous <= token.number(), "a command with an old fencing token is applied");
            tokio::time::sleep(Duration::from_secs(3)).await;
        }
    })?;
    handles.ledger = Some(ledger);
    Ok(())
}

/// Returns the type of accounts as a release has it. The earlier release lacks a command, and PBFT
/// has no messages. A user would have another type for each of these cases.
fn account_type(release: Release) -> &'static HostedType {
    fn variant(program: Program, has_outbox: bool) -> HostedType {
        let current = HostedType::of::<Keyed<Account>>();
        let mut state = *current.state;
        if program.version() > current.state.program.version() {
            // The check of the real type would refuse the entry that raises a group to this version.
            state.can_read = |_| true;
        }
        state.program = program;
        state.effects.outbox.take_if(|_| !has_outbox);
        HostedType { state: Box::leak(Box::new(state)), ..current.clone() }
    }
    static TYPES: LazyLock<[[HostedType; 2]; 3]> = LazyLock::new(|| {
        let programs = [
            Program::former(1, &["touch_anew"]),
            Program::of::<Keyed<Account>>(),
            Program::former(3, &[]).with_form(3),
        ];
        programs.map(|program| [false, true].map(|has_outbox| variant(program, has_outbox)))
    });
    let [outdated, current, converting] = &*TYPES;
    let types = match release {
        Release { is_outdated: true, .. } => outdated,
        Release { converts_states: true, .. } => converting,
        Release { .. } => current,
    };
    &types[usize::from(release.protocol != Protocol::Pbft)]
}
