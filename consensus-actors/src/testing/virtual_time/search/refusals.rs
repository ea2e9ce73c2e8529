//! Requests that a cluster must refuse, whatever splits, updates and restores it has been through.

use std::{fmt::Debug, sync::Arc};

use consensus_actors::{Code, Family, Result};
use consensus_core::{effects::EffectCommand, index::Definition};

use super::{
    callers::{Work, connect},
    model::Key,
    program::{Account, Handles, POISON},
    rest::{eventually, served},
    service::Service,
};
use crate::{
    group::calls::{
        call::Call,
        fence::{Fence, FencingToken},
    },
    net::access::Access,
    node::access::authorization::add_rule,
    replicated::lookup::Lookup,
    testing::virtual_time::random::Random,
};

/// The id of the commands in this file. They come after the model's last check.
const UNCHECKED_ID: u64 = 0;

pub(super) async fn check(service: &Service, random: &mut Random) {
    tracing::info!(target: "phase", "callers make requests that must be refused");
    let mut keys = Vec::from_iter((0..service.plan.keys).map(|number| Key { family: 0, number }));
    random.shuffle(&mut keys);
    let refusals =
        Refusals { service, key: service.text_of(keys[0]), other_key: service.text_of(keys[1]) };
    if service.plan.work.contains(&Work::Scan) {
        let host = service.any_host(random).expect("all nodes run");
        let accounts = &host.handles.families[0];
        refusals.check_other_index_version(accounts).await;
        refusals.check_panicking_index(accounts).await;
        refusals.check_former_singleton(&host.handles).await;
    }
    if service.plan.work.contains(&Work::Connect) {
        let accounts = served("a connection", async || connect(service).await).await;
        refusals.check_program_only(&accounts).await;
        refusals.check_tenant(&accounts).await;
    }
}

struct Refusals<'a> {
    service: &'a Service,
    key: String,
    other_key: String,
}

impl Refusals<'_> {
    /// The caller has a later release, in which the definition of an index has changed.
    async fn check_other_index_version(&self, accounts: &Family<Account>) {
        let changed = Definition { version: 2, ..Definition::plain("length") };
        let lookup = async || Lookup::<Account, u64>::new(accounts, changed).keys().await;
        self.refused("a lookup in another version of an index", Code::NotYet, lookup).await;
    }

    /// Only the lookups that cover the offending state fail, and only until that state changes.
    async fn check_panicking_index(&self, accounts: &Family<Account>) {
        let account = accounts.at(&self.key);
        let pad = |padding: &str| account.pad(UNCHECKED_ID, padding.to_owned(), true);
        let list_all = async || accounts.by_fragile().keys().await;
        let list_other = async || accounts.by_fragile().key_prefix(&self.other_key).keys().await;

        served("a command that lets an index panic", async || pad(POISON).await).await;
        self.refused("a lookup in an index that panics", Code::Panicked, list_all).await;
        served("a lookup of another key", list_other).await;

        served("a command that ends the panics", async || pad("p").await).await;
        let page = served("a lookup after the panics", list_all).await;
        assert!(page.items.contains(&self.key), "an index lacks a state for which it has panicked");
    }

    /// The former run of a singleton goes on after the next one has changed an account.
    async fn check_former_singleton(&self, handles: &Handles) {
        let Some(ledger) = &handles.ledger else { return };
        let group = ledger.client().sink();
        let begin_run = async || {
            let name = "late".to_owned();
            let claim = EffectCommand::Claim(name.clone());
            let claim = async || Call::<u64>::of_effect_command(Arc::clone(&group), &claim).await;
            let number = served("the claim of a singleton", claim).await;
            let token =
                FencingToken { group: group.group().expect("it is hosted").id, name, number };
            Arc::new(Fence { token, group: Arc::clone(&group) })
        };
        let former = begin_run().await;
        let latest = begin_run().await;
        let accounts = &handles.families[0];
        let account = accounts.at(&self.key);
        let touch = async || account.touch(UNCHECKED_ID).await;
        let pay = async || accounts.transaction().call(account.grant(UNCHECKED_ID)).commit().await;
        let refused_transaction = self.refused("a former run's transaction", Code::Fenced, pay);
        Arc::clone(&former).scope(refused_transaction).await;
        Arc::clone(&latest).scope(served("the latest run's transaction", pay)).await;
        latest.scope(served("the latest run's command", touch)).await;
        former.scope(self.refused("a former run's command", Code::Fenced, touch)).await;
    }

    async fn check_program_only(&self, accounts: &Family<Account>) {
        let grant = || accounts.at(&self.key).grant(UNCHECKED_ID);
        self.refused("a `program_only` command", Code::Forbidden, async || grant().await).await;
        let transaction = async || accounts.transaction().call(grant()).commit().await;
        self.refused("a `program_only` command in a transaction", Code::Forbidden, transaction)
            .await;
    }

    /// Restricts external callers to a prefix that matches only `key`.
    async fn check_tenant(&self, accounts: &Family<Account>) {
        for host in self.service.hosts() {
            let prefix = self.key.clone();
            let rule = Arc::new(move |access: &Access<'_>| access.is_within(&prefix));
            add_rule(&host.handles.node.shared, rule);
        }
        let own = accounts.at(&self.key);
        served("a tenant's command", async || own.touch(UNCHECKED_ID).await).await;
        let list_own = async || accounts.by_length().key_prefix(&self.key).keys().await;
        assert_eq!(served("a tenant's lookup", list_own).await.items, [self.key.as_str()]);

        let foreign = accounts.at(&self.other_key);
        let command = async || foreign.touch(UNCHECKED_ID).await;
        self.refused("a command to a foreign key", Code::Forbidden, command).await;
        let transaction =
            async || accounts.transaction().call(own.end()).call(foreign.end()).commit().await;
        self.refused("a transaction with a foreign key", Code::Forbidden, transaction).await;
        let scan = async || accounts.scan().keys().await;
        self.refused("a tenant's scan of all keys", Code::Forbidden, scan).await;
        let lookup = async || accounts.by_length().keys().await;
        self.refused("a tenant's lookup of all keys", Code::Forbidden, lookup).await;
    }

    /// Repeats a request until it fails with `code`. It may fail otherwise, but never succeed.
    async fn refused<T: Debug>(
        &self,
        what: &str,
        code: Code,
        request: impl AsyncFn() -> Result<T>,
    ) {
        eventually(&format!("the refusal of {what}"), async || match request().await {
            Ok(answer) => panic!("{what} is answered with {answer:?}"),
            Err(error) if error.code() == code => Ok(()),
            Err(error) => Err(error.to_string()),
        })
        .await;
        self.service.machines.count("refusal");
    }
}
