//! Lower limits for any framework on this machine: the latencies of the disk, the network, and
//! messages between tasks.

pub(crate) mod channel;
pub(crate) mod disk;
pub(crate) mod mailbox;

use std::sync::Arc;

use actix_rt::{Arbiter, ArbiterHandle, System};

use crate::{
    cluster::{Setup, run_clients},
    load::Load,
    report::Row,
};

/// The protocol's name in the rows of this module.
const PROTOCOL: &str = "none";

/// The arbiters of the server and the clients.
struct Threads {
    answering: Arbiter,
    /// `None` if both use the same arbiter.
    asking: Option<Arbiter>,
}

impl Threads {
    fn start(two: bool) -> Self {
        Self { answering: Arbiter::new(), asking: two.then(Arbiter::new) }
    }

    /// Returns the arbiter of the server.
    fn answering(&self) -> ArbiterHandle {
        self.answering.handle()
    }

    fn asking(&self) -> ArbiterHandle {
        self.asking.as_ref().unwrap_or(&self.answering).handle()
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.answering.stop();
        if let Some(asking) = &self.asking {
            asking.stop();
        }
    }
}

/// Measures closed-loop clients that send requests to a server. `begin` starts the server.
fn measure_requests<C, F, A, E>(
    setup: &Setup<'_>,
    (mode, two): (&str, bool),
    begin: impl FnOnce(ArbiterHandle) -> C,
    ask: F,
) -> Row
where
    C: Clone + Send + 'static,
    F: Fn(C, u64) -> A + Copy + Send + 'static,
    A: Future<Output = Result<(), E>> + Send + 'static,
    E: std::fmt::Debug + 'static,
{
    let _system = System::new();
    let threads = Threads::start(two);
    let server = begin(threads.answering());
    let load = Load::begin(setup.span.warm_up, setup.span.measured);
    let tally = run_clients(setup.clients, |number| {
        let server = server.clone();
        let call = move |operation| ask(server.clone(), operation);
        (threads.asking(), Arc::clone(&load).client(number, call))
    });
    Row { protocol: PROTOCOL.to_owned(), ..setup.row(mode, &load, &tally) }
}
