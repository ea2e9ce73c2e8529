//! Reads a backup: to check it, or to make a seed of it.

use std::{
    io::{self, Read},
    path::Path,
};

use consensus_core::GroupId;
use serde::Serialize;

use super::{
    format::{Header, Part, Reader, damaged},
    seed::{Seed, read_parts},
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

/// Reads a whole backup, and calls `on_part` after each part.
pub(crate) fn check(
    mut parts: Reader<impl Read>,
    mut on_part: impl FnMut(&Part, &Contents) -> io::Result<()>,
) -> io::Result<Contents> {
    if !matches!(parts.peek()?, Part::Header(_)) {
        return Err(damaged("it has no header"));
    }
    let mut contents = Contents::default();
    while let Some(part) = parts.next_part()? {
        match part.clone() {
            Part::Header(header) => contents.header = header,
            Part::Group { name, index, bytes } => {
                contents.states.push(StateInfo { group: name, index, bytes })
            }
            Part::State(chunk) => contents.bytes += chunk.len() as u64,
            Part::Decision(..) => contents.decisions += 1,
            Part::Entry(_) | Part::NewCluster(_) | Part::Failed(_) | Part::End => {
                return Err(damaged("a part is out of place"));
            }
        }
        on_part(&part, &contents)?;
    }
    let announced = contents.states.iter().map(|it| it.bytes).fold(0, u64::saturating_add);
    if (contents.states.len(), contents.bytes) != (contents.header.groups, announced) {
        return Err(damaged("a group is incomplete"));
    }
    Ok(contents)
}

/// Makes a seed in `data` from a backup that was checked.
pub(crate) fn restore(file: &Path, header: &Header, data: &Path) -> io::Result<()> {
    let mut parts = read_parts(file)?;
    Seed::create(data, header, |seed| {
        while let Some(part) = parts.next_part()? {
            if let Part::Group { name, .. } = part {
                seed.add_group(GroupId::named(&name), |out| out.put_state(&mut parts).map(drop))?;
            } else if let Part::Decision(name, value) = part {
                seed.decisions.insert(name, value);
            }
        }
        Ok(())
    })
}
