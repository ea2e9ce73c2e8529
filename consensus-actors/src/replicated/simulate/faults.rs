//! The words that users write for faults.

use consensus_core::sim::{Fault, Faults, Incident, Profile};

use crate::base::suggest;

/// Each word with the kinds of fault that it stands for. `consensus-macros` has a list of the same
/// words.
const WORDS: [(&str, &[Fault]); 23] = [
    (
        "crash",
        &[
            Fault::CrashBefore,
            Fault::CrashBetween,
            Fault::CrashAfter,
            Fault::CrashAll,
            Fault::LostSuffix,
        ],
    ),
    ("pause", &[Fault::Pause, Fault::Backlog]),
    ("partition", &[Fault::Partition, Fault::LeaderCutOff]),
    ("one_way", &[Fault::OneWay]),
    ("bridge", &[Fault::Bridge]),
    ("drop", &[Fault::Loss]),
    ("delay", &[Fault::Delay]),
    ("duplicate", &[Fault::Duplication]),
    ("reorder", &[Fault::Reordering]),
    ("clock_skew", &[Fault::Drift]),
    ("clock_jump", &[Fault::ClockJump]),
    ("torn_write", &[Fault::TornWrite]),
    ("disk_full", &[Fault::DiskFull]),
    ("bit_rot", &[Fault::BitRot, Fault::MisdirectedWrite]),
    ("slow_disk", &[Fault::SlowDisk, Fault::LateCompletion, Fault::DiskStall]),
    ("io_error", &[Fault::WriteError, Fault::SyncError]),
    ("wiped_disk", &[Fault::WipedDisk]),
    ("replacement", &[Fault::Replacement]),
    ("transfer", &[Fault::Transfer, Fault::Takeover, Fault::Retirement]),
    ("membership", &[Fault::MembershipChange, Fault::WitnessLetGo]),
    ("snapshot", &[Fault::SnapshotTaken, Fault::SnapshotInstalled]),
    ("rest", &[Fault::Rest, Fault::Unrest]),
    ("lease", &[Fault::Temptation]),
];

/// The words for incidents. Incidents between several releases have no words, since a simulated
/// state has only one release.
const INCIDENTS: [(&str, Incident); 2] =
    [("old_disk", Incident::OldDisk), ("clock_ahead", Incident::ClockAhead)];

/// Returns the kinds of fault that `word` stands for.
///
/// # Errors
/// A message for the user if the word is unknown.
pub(super) fn named(word: &str) -> Result<Faults, String> {
    match word {
        "all" => return Ok(all()),
        BYZANTINE => return Ok(Faults::lies()),
        "none" => return Ok(Faults::NONE),
        _ => {}
    }
    if let Some((_, incident)) = INCIDENTS.iter().find(|(known, _)| *known == word) {
        return Ok(Faults::NONE.with_incident(*incident));
    }
    let incidents = || INCIDENTS.iter().map(|(known, _)| *known);
    let known = || {
        WORDS.iter().map(|(known, _)| *known).chain(incidents()).chain([BYZANTINE, "all", "none"])
    };
    let found = WORDS.iter().find(|(known, _)| *known == word);
    found.map(|(_, kinds)| kinds.iter().copied().collect()).ok_or_else(|| {
        let meant = suggest::did_you_mean(word, known());
        format!("unknown fault {word:?}{meant} known are {}", suggest::listed(known()))
    })
}

/// Returns the word for a kind of fault.
pub(super) fn word(fault: Fault) -> &'static str {
    WORDS.iter().find(|(_, kinds)| kinds.contains(&fault)).map_or("all", |(word, _)| *word)
}

/// Returns the faults of a profile.
///
/// # Errors
/// A message for the user if there is no such profile.
pub fn profile(name: &str) -> Result<Faults, String> {
    match name.parse::<Profile>() {
        Ok(Profile::All) => Ok(all()),
        Ok(profile) => Ok(profile.faults()),
        Err(()) if name == BYZANTINE => Ok(Faults::byzantine()),
        Err(()) => {
            let meant = suggest::did_you_mean(name, profile_names());
            Err(format!(
                "unknown profile {name:?}{meant} known are {}",
                suggest::listed(profile_names())
            ))
        }
    }
}

/// The profile in which replicas lie in every run, and the word for lies.
pub const BYZANTINE: &str = "byzantine";

/// Returns the names of the profiles of faults.
pub fn profile_names() -> impl Iterator<Item = &'static str> {
    Profile::ALL.into_iter().map(Profile::name).chain([BYZANTINE])
}

/// Returns all faults. Each protocol gets those that it tolerates.
pub(super) fn all() -> Faults {
    Profile::All.faults().union(Faults::lies())
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: every kind of fault has a word, so that a report can name the ones that never happened.
    #[test]
    fn every_kind_has_a_word() {
        let all: Faults = WORDS.iter().flat_map(|(_, kinds)| kinds.iter().copied()).collect();
        assert!(all.iter().eq(Profile::All.faults().iter()));
        for (word, incident) in INCIDENTS {
            assert!(named(word).is_ok_and(|faults| faults.incidents().eq([incident])));
        }
        assert_eq!(
            named("crsh").unwrap_err().split(" known").next(),
            Some("unknown fault \"crsh\"; did you mean \"crash\"?")
        );
    }
}
