//! A workflow that starts a run of another one at each date of a cron expression.

use consensus_core::{WallTime, is_default};
use croner::{
    Cron,
    parser::{CronParser, FixedTimeRule, Year},
};
use jiff::{
    Timestamp, ZonedDateTime,
    tz::{TimeZone, TimeZoneDatabase},
};
use serde::{Deserialize, Serialize};

use super::{
    children::Bond,
    definition::{Signal, SignalType, Stop, Workflow, encode_input},
    flow::Flow,
    runs::Runs,
    state::Run,
    tools::read_input,
    values::read_stored,
    view::RunName,
};
use crate::{
    base::error::{Error, Result},
    node::Node,
    replicated::family::Family,
    schema::deterministic::{Deterministic, SeenTypes},
};

/// The input of a schedule: `Schedule::cron("0 9 1 * *", "Europe/Berlin", Closing::default())`.
///
/// At each date, the schedule with the key `KEY` starts a run with a key such as
/// `KEY@2031-03-01T09:00:00+01:00`. By default it waits for that run, and then starts one for the
/// latest date that it has missed meanwhile.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Schedule<W> {
    cron: String,
    zone: String,
    input: W,
    #[serde(default, skip_serializing_if = "is_default")]
    every_date: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    overlapping: bool,
    /// The round before has found this. So no replay depends on the rules of a time zone, which differ
    /// between releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    next: Option<Date>,
    #[serde(default = "Option::default", skip_serializing_if = "Option::is_none")]
    change: Option<Box<Change<W>>>,
}

/// A new schedule that waits until the former one has started all dates up to `from`.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Change<W> {
    from: WallTime,
    schedule: Schedule<W>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Date {
    due: WallTime,
    /// The same time in the schedule's zone.
    local: String,
    /// From this time on, a later date replaces this one.
    missed_from: Option<WallTime>,
}

impl<W: Deterministic> Deterministic for Schedule<W> {
    fn may_differ(seen: &mut SeenTypes) -> bool {
        W::may_differ(seen)
    }
}

impl Node {
    /// Hosts a family of schedules that start the runs in `runs`. Call it on every node.
    ///
    /// # Errors
    /// Those of [`family`](Self::family) and [`workflow`](Self::workflow).
    pub async fn schedules<W: Workflow + Clone>(
        &self,
        name: &str,
        runs: &Family<Run<W>>,
    ) -> Result<Family<Run<Schedule<W>>>> {
        let schedules = self.family(name).await?;
        self.workflow(&schedules, runs.clone())?;
        Ok(schedules)
    }
}

impl<W: Workflow + Clone> Schedule<W> {
    /// Replaces a running schedule for the dates that are not due yet: `signal(Schedule::CHANGE, schedule)`.
    pub const CHANGE: Signal<Self> = Signal::named("change");

    /// Creates a schedule. `cron` has five fields, or six with the seconds first. `zone` is a name such
    /// as `Europe/Berlin` or `UTC`. `start` refuses a schedule in which either is invalid.
    pub fn cron(cron: impl Into<String>, zone: impl Into<String>, input: W) -> Self {
        Self {
            cron: cron.into(),
            zone: zone.into(),
            input,
            every_date: false,
            overlapping: false,
            next: None,
            change: None,
        }
    }

    /// Starts a run for each missed date, in their order.
    #[must_use]
    pub fn every_date(self) -> Self {
        Self { every_date: true, ..self }
    }

    /// Starts each run at its date, even if the one before has not ended.
    #[must_use]
    pub fn overlapping(self) -> Self {
        Self { overlapping: true, ..self }
    }

    async fn calendar(&self, flow: &Flow) -> Calendar {
        flow.or_stuck("the schedule is invalid", Calendar::new(&self.cron, &self.zone)).await
    }

    /// Begins the round of the first date after `time`, or ends if there is none.
    async fn go_on_after(&self, time: WallTime, flow: &mut Flow) -> Result<(), Stop> {
        let (schedule, next) = match (self.date_after(time, flow).await, &self.change) {
            (next, Some(change)) if next.as_ref().is_none_or(|date| date.due > change.from) => {
                (&change.schedule, change.schedule.date_after(change.from, flow).await)
            }
            (next, _) => (self, next),
        };
        if next.is_none() {
            return Ok(());
        }
        flow.restart(Self { next, ..schedule.clone() }).await
    }

    async fn date_after(&self, time: WallTime, flow: &Flow) -> Option<Date> {
        let calendar = self.calendar(flow).await;
        let mut date = calendar.first_after(time)?;
        if !self.every_date {
            date.missed_from = calendar.first_after(date.due).map(|following| following.due);
        }
        Some(date)
    }

    async fn start_run(
        &self,
        date: &Date,
        flow: &mut Flow,
        runs: &Family<Run<W>>,
    ) -> Result<(), Stop> {
        let key = format!("{}@{}", flow.key(), date.local);
        let child = [(key.clone(), self.input.clone())];
        flow.show(&RunName { workflow: Runs::of_family(runs).name().to_owned(), key });
        let bond = Bond::Schedule { waits: !self.overlapping };
        // The end of a schedule must not stop the work of a date halfway.
        flow.uncancellable(async |flow| flow.launch("date", runs, &child, bond).await).await?;
        Ok(())
    }
}

impl<W: Workflow + Clone> Workflow for Schedule<W> {
    type Output = ();
    type Services = Family<Run<W>>;

    const SIGNALS: &'static [SignalType] = &[SignalType {
        encode: read_input::<Self>,
        check: |value| {
            let schedule: Self = read_stored(value, true)?;
            encode_input(&schedule).map(drop).map_err(|error| error.message().to_owned())
        },
        ..Self::CHANGE.declared()
    }];
    const REPLACES_ENDED_RUN: bool = true;
    const OWN_FIELDS: &'static [&'static str] = &["next", "change"];

    fn check_input(&self) -> Result<(), String> {
        if self.next.is_some() || self.change.is_some() {
            return Err("a schedule sets `next` and `change` itself; leave them out".to_owned());
        }
        let calendar = Calendar::new(&self.cron, &self.zone);
        let calendar = calendar.map_err(|error| error.message().to_owned())?;
        if calendar.first_after(WallTime(0)).is_none() {
            return Err(format!("{:?} has no date at all; check its day and month", self.cron));
        }
        self.input.check_input()
    }

    async fn run(&self, flow: &mut Flow, runs: &Family<Run<W>>) -> Result<(), Stop> {
        let Some(date) = &self.next else { return self.go_on_after(flow.time(), flow).await };
        let mut onward = self.clone();
        if self.change.is_some() {
            flow.sleep_until(date.due).await?;
        } else if let Some(schedule) =
            flow.select().signal(Self::CHANGE, Some).at(date.due, None).await?
        {
            onward.change = Some(Box::new(Change { from: flow.time(), schedule }));
        }
        let valid_until = onward.change.as_ref().map_or_else(|| flow.time(), |change| change.from);
        if date.due > valid_until {
            return onward.go_on_after(valid_until, flow).await;
        }
        if date.missed_from.is_some_and(|time| time <= valid_until) {
            // That date cannot be missed again. So an overloaded schedule still starts runs.
            onward.next = self.calendar(flow).await.last_until(valid_until);
            return flow.restart(onward).await;
        }
        self.start_run(date, flow, runs).await?;
        let done_until = self.calendar(flow).await.latest_reading(date);
        onward.go_on_after(done_until, flow).await
    }
}

/// The dates of a cron expression in a time zone.
struct Calendar {
    cron: Cron,
    zone: TimeZone,
}

impl Calendar {
    fn new(cron: &str, zone: &str) -> Result<Self> {
        // As in Vixie cron, a time without a wildcard occurs once on a day on which the clocks change.
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard);
        let parser = parser.year(Year::Disallowed).build();
        let cron = parser.parse(cron).map_err(|error| {
            Error::invalid(format!(
                "{cron:?} is no cron expression ({error}); write minute, hour, day, month and \
                 weekday, as in \"0 9 1 * *\""
            ))
        })?;
        // The machines may have other rules, each its own.
        let known = TimeZoneDatabase::bundled().get(zone).ok().filter(|zone| !zone.is_unknown());
        let zone = known.ok_or_else(|| {
            Error::invalid(format!(
                "{zone:?} is no time zone; use a name such as \"Europe/Berlin\" or \"UTC\""
            ))
        })?;
        Ok(Self { cron, zone })
    }

    fn first_after(&self, time: WallTime) -> Option<Date> {
        Date::of(&self.cron.find_next_occurrence(&self.local(time)?, false).ok()?)
    }

    fn last_until(&self, time: WallTime) -> Option<Date> {
        Date::of(&self.cron.find_previous_occurrence(&self.local(time)?, true).ok()?)
    }

    /// Returns the time of a date, or a later one if the zone has got new rules that move its local time
    /// there. The same date would otherwise come again.
    fn latest_reading(&self, date: &Date) -> WallTime {
        let moved = || {
            let by_present_rules = Date::of(&self.local(date.due)?)?;
            if by_present_rules.local == date.local {
                return None;
            }
            let without_offset: jiff::civil::DateTime = date.local.parse().ok()?;
            Date::of(&self.zone.to_zoned_datetime(without_offset).ok()?)
        };
        moved().map_or(date.due, |moved| moved.due.max(date.due))
    }

    /// Dates are whole seconds, so the rest is left out.
    fn local(&self, time: WallTime) -> Option<ZonedDateTime> {
        let second = Timestamp::from_second((time.0 / 1_000).try_into().ok()?).ok()?;
        Some(second.to_zoned_datetime(self.zone.clone()))
    }
}

impl Date {
    fn of(local: &ZonedDateTime) -> Option<Self> {
        Some(Self {
            due: WallTime(local.timestamp().as_millisecond().try_into().ok()?),
            local: local.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string(),
            missed_from: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first dates after the beginning of a day in UTC.
    fn dates(cron: &str, day: &str, count: usize) -> Vec<String> {
        let calendar = Calendar::new(cron, "Europe/Berlin").unwrap();
        let midnight: Timestamp = format!("{day}T00:00:00Z").parse().unwrap();
        let first = calendar.first_after(WallTime(midnight.as_millisecond() as u64 + 1));
        let all = std::iter::successors(first, |date| calendar.first_after(date.due));
        let is_found_backwards = |date: &Date| {
            let found = calendar.last_until(WallTime(date.due.0 + 999)).unwrap();
            assert_eq!(found.local, date.local);
        };
        all.take(count).inspect(is_found_backwards).map(|date| date.local).collect()
    }

    // Goal: a fixed time occurs once on the days on which the clocks change, and an interval goes on.
    #[test]
    fn dates_follow_the_time_zone() {
        let in_spring = ["2024-03-31T03:00:00+02:00", "2024-04-01T02:30:00+02:00"];
        assert_eq!(dates("30 2 * * *", "2024-03-31", 2), in_spring);
        let in_autumn = ["2024-10-27T02:30:00+02:00", "2024-10-27T14:30:00+01:00"];
        assert_eq!(dates("30 2,14 * * *", "2024-10-27", 2), in_autumn);
        let hourly = ["2024-10-27T02:30:00+02:00", "2024-10-27T02:30:00+01:00"];
        assert_eq!(dates("30 * * * *", "2024-10-27", 2), hourly);
        assert_eq!(dates("0 0 L 2 *", "2024-01-01", 1), ["2024-02-29T00:00:00+01:00"]);
        assert!(dates("0 0 30 2 *", "2024-01-01", 1).is_empty());
    }

    // Goal: a date does not come again after its zone has got other rules.
    #[test]
    fn new_rules_repeat_no_date() {
        let calendar = |zone| Calendar::new("0 9 1 * *", zone).unwrap();
        let stored = calendar("Europe/Berlin").first_after(WallTime(0)).unwrap();
        let updated = calendar("UTC");
        let next = updated.first_after(updated.latest_reading(&stored)).unwrap();
        assert_eq!(
            [stored.local, next.local],
            ["1970-01-01T09:00:00+01:00", "1970-02-01T09:00:00+00:00"]
        );
    }
}
