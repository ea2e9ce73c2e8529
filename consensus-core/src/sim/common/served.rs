//! The ways in which queries are answered, with counts. A run tests only the ways that it has used.

/// A way in which a query is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Served {
    /// Linearizably, by a replica that does not lead.
    Follower,
    /// At the level that may use a lease, by a group whose members keep leases.
    Lease,
    /// From a state of bounded age.
    Stale,
    /// After the command to which the query's token belongs.
    After,
}

const KINDS: usize = 4;

impl Served {
    /// All ways.
    pub const ALL: [Self; KINDS] = [Self::Follower, Self::Lease, Self::Stale, Self::After];

    /// Returns its name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Follower => "read-by-follower",
            Self::Lease => "read-lease",
            Self::Stale => "read-stale",
            Self::After => "read-after",
        }
    }
}

/// How many queries were answered in each way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reads([u64; KINDS]);

impl Reads {
    /// Counts a query.
    pub(crate) fn count(&mut self, served: Served) {
        if let Some(count) = self.0.get_mut(served as usize) {
            *count += 1;
        }
    }

    /// Returns how many queries were answered in this way.
    pub fn of(&self, served: Served) -> u64 {
        self.0.get(served as usize).copied().unwrap_or_default()
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (mine, theirs) in self.0.iter_mut().zip(other.0) {
            *mine += theirs;
        }
    }

    /// Returns the ways that were used less than once in ten runs, and so were hardly tested.
    /// Returns none for fewer than ten runs.
    pub fn missing(&self, runs: u64) -> Vec<Served> {
        Served::ALL.into_iter().filter(|served| self.of(*served) < runs / 10).collect()
    }
}
