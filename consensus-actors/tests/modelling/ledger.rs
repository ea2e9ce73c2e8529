//! The entries of all accounts, in pages of a bounded size.

use consensus_actors::{
    effects::{Sink, Target},
    prelude::*,
};

use crate::modelling::accounts::{Account, account};

const ACCOUNTS: Target<Account> = Target::named("accounts");
pub(crate) const ARCHIVE: Sink<ExportedPage> = Sink::named("archive");

pub(crate) const LEDGER: Target<LedgerPage> = Target::named("ledger");
pub(crate) const ENTRIES_PER_PAGE: u64 = 32;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, outbox)]
pub(crate) struct LedgerPage {
    entries: Vec<Entry>,
}

pub(crate) fn page_key(account: &str, page: u64) -> String {
    format!("{account}/{page:010}")
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Deterministic)]
pub(crate) struct Entry {
    pub(crate) number: u64,
    pub(crate) cents: i64,
    pub(crate) time: WallTime,
}

#[derive(Serialize, Deserialize, Deterministic)]
pub(crate) struct ExportedPage {
    pub(crate) account: String,
    pub(crate) page: u64,
    pub(crate) entries: Vec<Entry>,
}

#[replicated(pub(crate))]
impl LedgerPage {
    #[command(internal)]
    fn append(&mut self, entry: Entry) {
        self.entries.push(entry);
    }

    #[command(internal)]
    fn export(&mut self, account: String, page: u64, cx: &mut Cx<Self>) {
        cx.send(ARCHIVE, ExportedPage { account, page, entries: self.entries.clone() });
    }

    #[command(internal)]
    fn discard(&mut self, account: String, page: u64, cx: &mut Cx<Self>) {
        cx.send(ACCOUNTS.at(account), account::PageArchived { page });
        cx.delete();
    }

    #[query]
    fn entries(&self) -> Vec<Entry> {
        self.entries.clone()
    }
}
