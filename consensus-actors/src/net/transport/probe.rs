//! Asks a node of the first release which commands its program knows.
//!
//! Such a node does not report its program to its peers. But it checks the greeting of a client,
//! and refuses a client that names an operation which the node does not know.

use std::{io, sync::Arc, time::Duration};

use consensus_core::{Form, sorted::SortedMap};
use tokio::time::timeout;

use super::{
    Dialer,
    client_handshake::{self, Greeting, Ground},
};

/// How long a node may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The greatest number of forms of a command that are tried.
const FORMS_MAX: usize = 16;

/// The commands that a node knows, each with the optional arguments that it does not know.
pub(crate) type Known = SortedMap<&'static str, Vec<&'static str>>;

/// Returns which of the `commands` the node at `address` knows. `name` is the group, and `machine`
/// the name of its state machine.
///
/// # Errors
/// Any error of the socket, and [`io::ErrorKind::WouldBlock`] as long as the node cannot answer.
pub(crate) async fn known_commands(
    network: &Arc<Dialer>,
    address: &str,
    name: &str,
    machine: &str,
    commands: Vec<(&'static str, Vec<Form>)>,
) -> io::Result<Known> {
    let knows = async |operations: Vec<u64>| -> io::Result<bool> {
        let mut stream = network.dial(address).await?;
        let greeting = Greeting::of_operations(name, machine, operations);
        match client_handshake::call(&mut stream, &greeting).await? {
            Ok(_) => Ok(true),
            Err(refusal) if refusal.ground == Ground::OtherType => Ok(false),
            Err(refusal) => Err(io::Error::new(io::ErrorKind::WouldBlock, refusal.reason)),
        }
    };
    let whole = commands.iter().filter_map(|(_, forms)| forms.first());
    let whole = whole.map(|form| form.fingerprint).collect();
    let knows_all = timeout(ANSWER_TIMEOUT, knows(whole)).await??;
    let mut known = Known::new();
    for (command, forms) in commands {
        for Form { fingerprint, lacks } in forms.into_iter().take(FORMS_MAX) {
            if knows_all || timeout(ANSWER_TIMEOUT, knows(vec![fingerprint])).await?? {
                known.insert(command, lacks);
                break;
            }
        }
    }
    Ok(known)
}
