//! A message to an actor, and its answer.

use actix::{Actor, Addr, Context, Handler, MailboxError, Message};

use super::measure_requests;
use crate::{cluster::Setup, report::Row};

struct Ask(u64);

impl Message for Ask {
    type Result = u64;
}

struct Echo;

impl Actor for Echo {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        // If the mailbox is full, senders wait in another queue. This capacity avoids it.
        ctx.set_mailbox_capacity(1_024);
    }
}

impl Handler<Ask> for Echo {
    type Result = u64;

    fn handle(&mut self, Ask(number): Ask, _: &mut Self::Context) -> u64 {
        number
    }
}

/// Measures an actor on the arbiter of its callers, and then on another arbiter.
pub(crate) fn rows(setup: &Setup<'_>) -> [Row; 2] {
    [("floor-actix", false), ("floor-actix-arbiters", true)].map(|mode| {
        let begin = |arbiter| Echo::start_in_arbiter(&arbiter, |_| Echo);
        measure_requests(setup, mode, begin, ask)
    })
}

async fn ask(echo: Addr<Echo>, number: u64) -> Result<(), MailboxError> {
    echo.send(Ask(number)).await.map(drop)
}
