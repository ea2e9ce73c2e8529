//! A prepaid account. It holds only what its commands need for their decisions.

use consensus_actors::{effects::Sink, prelude::*};
use time::UtcOffset;

use crate::modelling::calendar::next_fee_time;

pub(crate) const FEE_CENTS: i64 = 500;
pub(crate) const ARCHIVE: Sink<()> = Sink::named("archive");

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, log = Entry, outbox)]
pub(crate) struct Account {
    status: Status,
    cents: i64,
    entry_count: u64,
    utc_offset_seconds: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) number: u64,
    pub(crate) cents: i64,
    pub(crate) time: WallTime,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize, Deterministic)]
enum Status {
    #[default]
    Unused,
    Open,
    Archiving,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) cents: i64,
    pub(crate) entry_count: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Refused {
    Exists,
    BadOffset,
    NotOpen,
    TooLittleMoney,
}

#[replicated(pub(crate))]
impl Account {
    #[command]
    fn open(&mut self, utc_offset_seconds: i32, cx: &mut Cx<Self>) -> Result<(), Refused> {
        if self.status != Status::Unused {
            return Err(Refused::Exists);
        }
        UtcOffset::from_whole_seconds(utc_offset_seconds).map_err(|_| Refused::BadOffset)?;
        self.status = Status::Open;
        self.utc_offset_seconds = utc_offset_seconds;
        self.schedule_fee(cx.time(), cx);
        Ok(())
    }

    #[command]
    fn deposit(&mut self, cents: u32, cx: &mut Cx<Self>) -> Result<(), Refused> {
        self.require_open()?;
        self.book(i64::from(cents), cx.time(), cx);
        Ok(())
    }

    #[command]
    fn spend(&mut self, cents: u32, cx: &mut Cx<Self>) -> Result<(), Refused> {
        self.require_open()?;
        if self.cents < i64::from(cents) {
            return Err(Refused::TooLittleMoney);
        }
        self.book(-i64::from(cents), cx.time(), cx);
        Ok(())
    }

    #[command(internal)]
    fn charge_fee(&mut self, due: WallTime, cx: &mut Cx<Self>) {
        self.book(-FEE_CENTS, due, cx);
        self.schedule_fee(due, cx);
    }

    #[command]
    fn close(&mut self, cx: &mut Cx<Self>) -> Result<(), Refused> {
        self.require_open()?;
        cx.cancel("fee");
        self.status = Status::Archiving;
        cx.send(ARCHIVE, ());
        Ok(())
    }

    #[command(internal)]
    fn discard(&mut self, cx: &mut Cx<Self>) {
        cx.delete();
    }

    #[query]
    fn summary(&self) -> Summary {
        Summary { cents: self.cents, entry_count: self.entry_count }
    }

    #[index]
    fn debt(&self) -> Option<i64> {
        (self.cents < 0).then_some(-self.cents)
    }
}

impl Account {
    fn require_open(&self) -> Result<(), Refused> {
        if self.status == Status::Open { Ok(()) } else { Err(Refused::NotOpen) }
    }

    fn book(&mut self, cents: i64, time: WallTime, cx: &mut Cx<Self>) {
        cx.append(Entry { number: self.entry_count, cents, time });
        self.cents += cents;
        self.entry_count += 1;
    }

    fn schedule_fee(&self, after: WallTime, cx: &mut Cx<Self>) {
        let due = next_fee_time(after, self.utc_offset_seconds)
            .expect("`open` has checked the offset, and the year is below 9999");
        cx.schedule("fee", due, account::ChargeFee { due });
    }
}
