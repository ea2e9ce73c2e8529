//! Commands that can be part of a transaction.

use std::collections::BTreeMap;

use consensus_actors::{InTransaction, MayRefuse, Reads, Transacts, prelude::*};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::macros::cx;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Account {
    cents: u64,
    owner: String,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
enum BankError {
    TooLittle { cents: u64 },
}

#[replicated]
impl Account {
    #[command(tx)]
    fn withdraw(&mut self, cents: u64) -> Result<u64, BankError> {
        let left = self.cents.checked_sub(cents);
        self.cents = left.ok_or(BankError::TooLittle { cents: self.cents })?;
        Ok(self.cents)
    }

    #[command(tx)]
    fn deposit(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }

    #[command(name = "close", tx, trust = "it uses only the state")]
    fn end(&mut self) -> Result<(), u64> {
        if self.cents == 0 { Ok(()) } else { Err(self.cents) }
    }

    #[command(tx)]
    fn touch(&mut self) {}

    #[command]
    fn rename(&mut self, owner: String) -> Result<String, String> {
        if owner.is_empty() { Err(owner) } else { Ok(std::mem::replace(&mut self.owner, owner)) }
    }

    #[cfg(not(test))]
    #[command(tx)]
    fn never(&mut self) -> DoesNotExist {}

    #[cfg(test)]
    #[command(tx)]
    fn always(&mut self) -> Result<(), ()> {
        Err(())
    }

    #[query]
    fn balance(&self) -> u64 {
        self.cents
    }
}

/// Applies a command in JSON. Returns whether its reply refuses a transaction.
fn refuses<S: StateMachine>(state: &mut S, command: Value) -> bool {
    let command = serde_json::from_value(command).expect("a command of this state");
    S::refuses(&state.apply(&mut cx(1), command))
}

// Goal: only commands marked `tx` can be part of a transaction, by their names in the log, and only
// their errors refuse it.
#[test]
fn errors_of_marked_commands_refuse_a_transaction() {
    let commands = Account::INTERFACE.commands.iter().map(|command| command.name);
    let marked: Vec<&str> = commands.filter(|name| Account::is_transactional(name)).collect();
    assert_eq!(marked, ["withdraw", "deposit", "close", "touch", "always"]);
    let account = &mut Account::default();
    assert!(!refuses(account, json!({"deposit": {"cents": 5}})));
    assert!(!refuses(account, json!({"withdraw": {"cents": 4}})));
    assert!(refuses(account, json!({"withdraw": {"cents": 4}})));
    assert!(refuses(account, json!({"close": {}})));
    assert!(!refuses(account, json!({"touch": {}})));
    assert!(refuses(account, json!({"always": {}})));
    assert!(!refuses(account, json!({"rename": {"owner": ""}})), "a plain command refuses nothing");
}

/// Returns the output of a transaction for a call with this reply.
fn output<C, R, K: InTransaction<R>>(
    _: impl Fn(&AccountClient, C) -> Call<R, K>,
    reply: R,
) -> Option<K::Output> {
    K::output(reply)
}

// Goal: the type of a call says what a transaction returns for it: the reply, or what is in the
// `Ok` of a reply that can be an error.
#[test]
fn calls_have_the_type_of_their_replies() {
    assert_eq!(output(AccountClient::deposit, 3), Some(3));
    assert_eq!(output(AccountClient::withdraw, Ok(3)), Some(3));
    assert_eq!(output(AccountClient::withdraw, Err(BankError::TooLittle { cents: 1 })), None);
    let _: fn(&AccountClient) -> Call<(), Transacts> = AccountClient::touch;
    let _: fn(&AccountClient) -> Call<Result<(), u64>, MayRefuse> = AccountClient::end;
    let _: fn(&AccountClient, String) -> Call<Result<String, String>> = AccountClient::rename;
    let _: fn(&AccountClient) -> Call<u64, Reads> = AccountClient::balance;
}

trait Item: Serialize + DeserializeOwned + Deterministic + Clone + Send + 'static {}
impl<T: Serialize + DeserializeOwned + Deterministic + Clone + Send + 'static> Item for T {}

#[derive(Clone, Serialize, Deserialize, Replicated)]
#[serde(bound = "")]
struct Cell<T: Item> {
    item: Option<T>,
}

impl<T: Item> Default for Cell<T> {
    fn default() -> Self {
        Self { item: None }
    }
}

#[replicated]
impl<T: Item> Cell<T> {
    #[command(tx)]
    fn set(&mut self, item: T) -> T {
        self.item = Some(item.clone());
        item
    }

    #[command(tx)]
    fn refuse(&mut self, item: T) -> Result<(), T> {
        Err(item)
    }

    #[command]
    fn clear(&mut self) {
        self.item = None;
    }
}

#[derive(Clone, Serialize, Deserialize, Deterministic)]
enum Answer {
    Err(u8),
}

// Goal: in a generic state, an error refuses a transaction even if only the type parameter says
// that the reply is a `Result`. Values with a similar encoding do not.
#[test]
fn errors_of_generic_states_refuse_a_transaction() {
    fn set<T: Item>(item: T) -> bool {
        assert!(Cell::<T>::is_transactional("set") && !Cell::<T>::is_transactional("clear"));
        let command = cell::Set::new(item).into();
        Cell::refuses(&StateMachine::apply(&mut Cell::default(), &mut cx(1), command))
    }
    assert!(set(Err::<u8, u8>(3)));
    assert!(!set(Ok::<u8, u8>(3)));
    assert!(!set(Some(3)));
    assert!(!set("Err".to_owned()));
    assert!(!set(BTreeMap::from([("Err".to_owned(), 3)])));
    assert!(!set(Answer::Err(3)));
    assert!(refuses(&mut Cell::<u8>::default(), json!({"refuse": {"item": 1}})));
}
