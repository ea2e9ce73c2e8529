//! The workflow that pays money out to a bank. However a run ends, it has paid or refunded what it
//! has withdrawn, unless an operator abandons it.

use std::time::Duration;

use consensus_actors::{
    prelude::*,
    workflow::{Flow, Signal, SignalType, Stop, Workflow},
};

use super::Wallets;

pub(crate) const APPROVAL: Signal<bool> = Signal::named("approval");

#[derive(Serialize, Deserialize, Deterministic)]
pub(crate) struct Payout {
    pub(crate) account: String,
    pub(crate) cents: u32,
}

impl Workflow for Payout {
    type Output = bool;
    type Services = Wallets;
    const SIGNALS: &'static [SignalType] = &[APPROVAL.declared()];
    // While a run is kept, its id cannot start a second payout.
    const KEEP_FOR: Duration = Duration::from_hours(10 * 365 * 24);

    async fn run(&self, flow: &mut Flow, wallets: &Wallets) -> Result<bool, Stop> {
        let id = flow.key().to_owned();
        let account = wallets.ledger.accounts.at(&self.account);
        flow.call("withdraw", account.withdraw(self.cents)).await?.map_err(Stop::failed)?;

        // No `?` here, because a cancelled run must refund too.
        let approval = flow.receive(APPROVAL).within("3d").await;
        let pay_or_refund = async |flow: &mut Flow| {
            let is_paid = approval == Ok(Some(true))
                && flow.step("pay", async |_| wallets.bank.pay(&id, self.cents).await).await?;
            if !is_paid {
                flow.call("refund", account.deposit(self.cents)).await?;
            }
            approval.map(|_| is_paid)
        };
        flow.uncancellable(pay_or_refund).await
    }
}
