//! Reads a backup: to check it, or to make a seed of it.

use std::io::{self, Read};

use consensus_core::GroupId;
use serde::Serialize;

use crate::{
    node::data_directory::seed::{
        Seed,
        format::{Header, Part, Reader, damaged},
    },
    surroundings::{DiskPath, Surroundings},
};

/// What a backup contains, as far as it was read.
#[derive(Default, Serialize)]
pub(crate) struct Contents {
    #[serde(flatten)]
    pub(crate) header: Header,
    pub(crate) states: Vec<StateInfo>,
    pub(crate) decisions: usize,
    /// The bytes of all states.
    pub(crate) bytes: u64,
}

#[derive(Serialize)]
pub(crate) struct StateInfo {
    pub(crate) group: String,
    pub(crate) index: u64,
    pub(crate) bytes: u64,
}

impl Contents {
    pub(super) fn begin(parts: &mut Reader<impl Read>) -> io::Result<Self> {
        let Part::Header(header) = parts.peek()? else { return Err(damaged("it has no header")) };
        Ok(Self { header: header.clone(), ..Self::default() })
    }

    /// Adds a part to the totals, which `check_complete` verifies and the operator is shown.
    /// Refuses parts that belong only in a seed, or that the reader never returns.
    pub(super) fn count(&mut self, part: &Part) -> io::Result<()> {
        match part {
            Part::Header(_) => {}
            Part::Group { name, index, bytes } => {
                self.states.push(StateInfo { group: name.clone(), index: *index, bytes: *bytes });
            }
            Part::State(chunk) => self.bytes += chunk.len() as u64,
            Part::Decision(..) => self.decisions += 1,
            Part::KeyState(..)
            | Part::Entry(_)
            | Part::Preface(_)
            | Part::Entries(_)
            | Part::Replay(_)
            | Part::Settle(_)
            | Part::NewCluster(_)
            | Part::Failed(_)
            | Part::End => {
                return Err(damaged("a part is out of place"));
            }
        }
        Ok(())
    }

    pub(super) fn check_complete(&self) -> io::Result<()> {
        let announced = self.states.iter().map(|state| state.bytes).fold(0, u64::saturating_add);
        if self.states.len() != self.header.groups || self.bytes != announced {
            return Err(damaged("a group is incomplete"));
        }
        Ok(())
    }
}

/// Reads a whole backup, verifies that it is intact and complete, and returns a summary of it.
/// `on_part` gets each part with the totals so far; `backup save` uses that to write its file and
/// to show the progress.
pub(crate) fn check(
    mut parts: Reader<impl Read>,
    mut on_part: impl FnMut(&Part, &Contents) -> io::Result<()>,
) -> io::Result<Contents> {
    let mut contents = Contents::begin(&mut parts)?;
    while let Some(part) = parts.next_part()? {
        contents.count(&part)?;
        on_part(&part, &contents)?;
    }
    contents.check_complete()?;
    Ok(contents)
}

/// Checks a backup and writes it into `data` as a seed, the first state of a new cluster. Both
/// happen in one pass, since the input may be a pipe. `cluster` gives the new cluster another name.
/// Returns a summary of the backup for the operator.
pub(crate) fn restore(
    mut parts: Reader<impl Read>,
    cluster: Option<String>,
    surroundings: &Surroundings,
    data: &DiskPath,
) -> io::Result<Contents> {
    let mut contents = Contents::begin(&mut parts)?;
    let mut header = contents.header.clone();
    if let Some(name) = cluster {
        header.rename(name);
    }
    let created = Seed::create(surroundings, data, &header, |seed| {
        while let Some(part) = parts.next_part()? {
            contents.count(&part)?;
            if let Part::Group { name, .. } = part {
                seed.add_group(GroupId::named(&name), |out| {
                    // This reads all `State` parts of the group, so the loop does not count them.
                    contents.bytes += out.put_state(&mut parts)?;
                    Ok(())
                })?;
            } else if let Part::Decision(name, value) = part {
                seed.decisions.insert(name, value);
            }
        }
        contents.check_complete()
    });
    created.map(|()| contents)
}
