//! The dates of the monthly fee. Nothing here reads the clock or the time zone of the machine.

use consensus_actors::WallTime;
use time::{Duration, OffsetDateTime, Time, UtcOffset, error::ComponentRange};

/// Returns the next time after `after` at which it is 09:00 on the first of a month.
pub(crate) fn next_fee_time(
    after: WallTime,
    utc_offset_seconds: i32,
) -> Result<WallTime, ComponentRange> {
    let offset = UtcOffset::from_whole_seconds(utc_offset_seconds)?;
    let local = OffsetDateTime::from_unix_timestamp((after.0 / 1000) as i64)?.to_offset(offset);
    let mut due = local.replace_day(1)?.replace_time(Time::from_hms(9, 0, 0)?);
    if due <= local {
        due += Duration::days(due.month().length(due.year()).into());
    }
    Ok(WallTime(due.unix_timestamp() as u64 * 1000))
}

// Goal: the dates are right around the due time, in leap years, and where the local month is not
// that of UTC. Another library parses the expected times.
#[test]
fn fee_is_due_at_nine_on_the_first() {
    let utc = |text| {
        let time = humantime::parse_rfc3339_weak(text).unwrap();
        WallTime(time.duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as u64)
    };
    for (after, offset_hours, due) in [
        ("2027-01-01 08:59:59.999", 0, "2027-01-01 09:00:00"),
        ("2027-01-01 09:00:00", 0, "2027-02-01 09:00:00"),
        ("2027-02-28 12:00:00", 0, "2027-03-01 09:00:00"),
        ("2028-02-29 12:00:00", 0, "2028-03-01 09:00:00"),
        ("2027-12-31 12:00:00", 0, "2028-01-01 09:00:00"),
        ("2027-06-01 12:00:00", -5, "2027-06-01 14:00:00"),
        ("2027-05-31 21:00:00", 12, "2027-06-30 21:00:00"),
    ] {
        assert_eq!(next_fee_time(utc(after), offset_hours * 3600), Ok(utc(due)), "after {after}");
    }
}
