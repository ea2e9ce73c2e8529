//! Workflows: async functions that sleep, wait for signals, and survive crashes and updates.
//!
//! ```no_run
//! use consensus_actors::{
//!     prelude::*,
//!     workflow::{Flow, Run, Signal, Stop, Workflow},
//! };
//! # struct Shop;
//! # impl Shop {
//! #     async fn pay(&self, key: &str, cents: u64) -> std::io::Result<()> { Ok(()) }
//! # }
//!
//! #[derive(Serialize, Deserialize, Deterministic)]
//! struct Refund {
//!     cents: u64,
//! }
//!
//! const APPROVAL: Signal<bool> = Signal::named("approval");
//!
//! impl Workflow for Refund {
//!     type Output = bool;
//!     type Services = Shop;
//!
//!     async fn run(&self, flow: &mut Flow, shop: &Shop) -> Result<bool, Stop> {
//!         if flow.receive(APPROVAL).within("3d").await? != Some(true) {
//!             return Ok(false);
//!         }
//!         flow.step("pay", async |step| shop.pay(step.key(), self.cents).await).await?;
//!         Ok(true)
//!     }
//! }
//!
//! async fn refund(node: &Node) -> consensus_actors::Result {
//!     let refunds = node.family::<Run<Refund>>("refunds").await?;
//!     node.workflow(&refunds, Shop)?;
//!
//!     refunds.at("order-17").start(Refund { cents: 500 }).await??;
//!     refunds.at("order-17").signal(APPROVAL, true).await??;
//!     println!("{:?}", refunds.at("order-17").wait().await?);
//!     Ok(())
//! }
//! ```
//!
//! `docs/workflows.md` is the manual, and `docs/internals/workflows.md` explains the design.

// What users implement, and the limits.
mod definition;
mod limits;

// The replicated side. It never runs the user's code, so a faulty workflow cannot make replicas
// diverge.
mod answers;
mod brood;
mod commands;
mod history;
mod pause;
mod record;
mod reopen;
mod restored;
mod signals;
mod state;
mod threads;
mod unstarted;
mod view;

// The leader's side, which replays the user's function.
mod attempt;
mod calls;
mod children;
mod executor;
mod flow;
mod progress;
mod questions;
mod replay;
mod select;
mod step;
mod values;
#[cfg(test)]
mod wrong;

// The callers' side.
mod client;
pub(crate) mod runs;
pub(crate) mod tools;

// A workflow of the library.
#[cfg(feature = "schedules")]
mod schedule;

#[cfg(test)]
mod tests;

pub use consensus_core::server::Limits;

#[cfg(feature = "schedules")]
pub use self::schedule::Schedule;
pub use self::state::{RunAnswer, RunCommand, RunQuery};
pub use self::{
    attempt::StepCx,
    client::{Cancel, RunClient, SignalMessage, Start},
    commands::{Receipt, Refusal},
    definition::{Signal, SignalType, Stop, Workflow},
    flow::{Flow, Receive},
    history::{Ending, Kind},
    progress::Shown,
    questions::{Asker, Asking, Question},
    select::Select,
    state::Run,
    step::{Step, StepResult},
    view::{Description, FinishedOperation, OpenOperation, RunName, Status, Summary, UnreadSignal},
};
#[doc(no_inline)]
pub use crate::saga::StepOutcome;
#[cfg(feature = "simulation")]
pub(crate) use executor::find_mismatch;
#[doc(hidden)]
pub(crate) use state::{ANSWER, OUTPUT};
