//! The format of a backup, and of the files of a seed.
//!
//! ```text
//! file   "consensus-backup" | version u32 | part, part, .., End
//! part   length u32 | checksum u64, seeded with the previous one | `Part` in named MessagePack
//! ```
//!
//! Integers are little-endian. A state has the encoding of a snapshot's body.

use std::{
    collections::BTreeMap,
    io::{self, Read, Write},
};

use bytes::{Buf, Bytes};
use consensus_core::{divergence::Report, msgpack::read_value, sorted::SortedMap};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::spans::Sharded;
use crate::{group::spool::Entries, node::data_directory::region_file::Splits};

const MAGIC: [u8; 16] = *b"consensus-backup";
const VERSION: u32 = 1;

/// The version of a backup with a sharded family.
const WITH_REGIONS: u32 = 2;

/// The length of the pieces of a state.
const CHUNK_BYTES: u64 = 1 << 20;

/// The greatest length of a part. The longest ones have records of an eventual group.
const PART_BYTES_MAX: usize = 256 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Part {
    Header(Header),
    /// The state of a group follows.
    Group {
        name: String,
        index: u64,
        bytes: u64,
    },
    State(Bytes),
    Decision(String, Bytes),
    /// In a seed: a further state of the family, with its form. On disk, each has a form of its own.
    KeyState(u32, Bytes),
    /// In a seed: the next entry of the log.
    Entry(Option<Bytes>),
    /// In a seed: the keys of a region in the new cluster.
    Settle(consensus_core::spans::Settlement),
    /// In a seed: a new cluster continues after this index.
    NewCluster(u64),
    /// In a seed: what the entries from an archive require. It comes first.
    Replay(Replay),
    /// For an archiver: what the following parts are, in named MessagePack.
    Preface(Bytes),
    /// For an archiver.
    Entries(Entries),
    /// The node could not finish the backup.
    Failed(String),
    End,
}

impl Part {
    pub(crate) fn preface(content: &impl Serialize) -> Self {
        Self::Preface(rmp_serde::to_vec_named(content).expect("it has plain values").into())
    }

    /// Returns the size of the state, the decision or the entries in it.
    #[cfg(feature = "archive")]
    pub(crate) fn content_bytes(&self) -> usize {
        match self {
            Self::State(content) | Self::Decision(_, content) => content.len(),
            Self::Entries(entries) => entries.bytes(),
            _ => 0,
        }
    }
}

/// What must hold when entries from an archive are applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Replay {
    /// The hashes of the programs that may apply them. Without any, each program may.
    pub(crate) builds: Vec<String>,
    /// The digest that the state must have on the way.
    pub(crate) digest: Option<Report>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) cluster: String,
    /// The other names that the cluster had before it was restored. The ids of sagas depend on them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) former_names: Vec<String>,
    /// The time of the cut, in milliseconds since 1970.
    pub(crate) time: u64,
    pub(crate) groups: usize,
    /// The highest index of any group.
    pub(crate) index_max: u64,
    /// The number of groups of each family.
    pub(crate) families: BTreeMap<String, u64>,
    /// The regions of each sharded family.
    #[serde(default, skip_serializing_if = "SortedMap::is_empty")]
    pub(crate) sharded: Sharded,
    #[serde(default, skip_serializing_if = "Splits::is_empty")]
    pub(crate) splits: Splits,
    /// The epoch of the keys for PBFT.
    pub(crate) key_epoch: Option<u64>,
    /// What the backup lacks.
    pub(crate) warnings: Vec<String>,
}

impl Header {
    /// Gives the cluster a name, and remembers the present one if that is another.
    pub(crate) fn rename(&mut self, name: String) {
        self.former_names.push(std::mem::replace(&mut self.cluster, name));
        self.former_names.retain(|former| *former != self.cluster);
    }
}

pub(crate) struct Writer<W> {
    out: W,
    checksum: u64,
    has_begun: bool,
}

impl<W: Write> Writer<W> {
    pub(crate) fn new(out: W) -> Self {
        Self { out, checksum: 0, has_begun: false }
    }

    /// Writes a part, and before the first one the magic bytes and the version. Only a backup with
    /// regions gets the later version, so that releases without sharding refuse it and can still
    /// read all others.
    pub(crate) fn put(&mut self, part: &Part) -> io::Result<()> {
        if !self.has_begun {
            self.has_begun = true;
            let has_regions = matches!(part, Part::Header(header) if !header.sharded.is_empty());
            let version = if has_regions { WITH_REGIONS } else { VERSION };
            self.out.write_all(&MAGIC)?;
            self.out.write_all(&version.to_le_bytes())?;
        }
        let body = rmp_serde::to_vec_named(part).map_err(io::Error::other)?;
        // Chaining the checksums also reveals parts that are missing or out of order.
        self.checksum = XxHash3_64::oneshot_with_seed(self.checksum, &body);
        self.out.write_all(&(body.len() as u32).to_le_bytes())?;
        self.out.write_all(&self.checksum.to_le_bytes())?;
        self.out.write_all(&body)
    }

    /// Writes an encoded state as a series of parts, so that it need not be in memory all at once.
    /// Returns its length in bytes.
    pub(crate) fn put_state(&mut self, mut state: impl Read) -> io::Result<u64> {
        let mut length = 0;
        loop {
            let mut chunk = Vec::new();
            let read = state.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)?;
            if read == 0 {
                return Ok(length);
            }
            length += read as u64;
            self.put(&Part::State(chunk.into()))?;
        }
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.put(&Part::End)?;
        self.out.flush()
    }
}

/// Each write becomes a part of a state, so short ones should be buffered.
impl<W: Write> Write for Writer<W> {
    fn write(&mut self, state: &[u8]) -> io::Result<usize> {
        self.put_state(state).map(|_| state.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Writer<Vec<u8>> {
    /// Returns the bytes that were written since the last call.
    pub(crate) fn take_written(&mut self) -> Bytes {
        std::mem::take(&mut self.out).into()
    }
}

/// Reads verified parts. As a [`Read`], it returns the state that comes next.
pub(crate) struct Reader<R> {
    input: R,
    checksum: u64,
    next: Option<Part>,
}

pub(crate) fn damaged(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("it is damaged: {reason}; use another copy"))
}

impl<R: Read> Reader<R> {
    /// Reads the beginning of a file, and refuses one that is not a backup in a known version.
    pub(crate) fn new(input: R) -> io::Result<Self> {
        let mut reader = Self { input, checksum: 0, next: None };
        if reader.fill([0; 16])? != MAGIC {
            return Err(io::Error::other("it is not a backup; name a file from `backup save`"));
        }
        match u32::from_le_bytes(reader.fill([0; 4])?) {
            VERSION | WITH_REGIONS => Ok(reader),
            format => Err(io::Error::other(format!(
                "it has format {format}, and this build reads up to {WITH_REGIONS}; use a later \
                 release"
            ))),
        }
    }

    /// Returns the next part, or `None` at the end.
    pub(crate) fn next_part(&mut self) -> io::Result<Option<Part>> {
        self.peek()?;
        // The end stays in place, so that further calls read nothing.
        Ok(self.next.take_if(|part| *part != Part::End))
    }

    pub(crate) fn peek(&mut self) -> io::Result<&mut Part> {
        let part = match self.next.take() {
            Some(part) => part,
            None => self.read_part()?,
        };
        Ok(self.next.insert(part))
    }

    /// Reads the next part from the input, and verifies its checksum. A `Failed` part becomes an
    /// error: it is how a node reports a failure after it has begun to send a backup.
    fn read_part(&mut self) -> io::Result<Part> {
        let length = u32::from_le_bytes(self.fill([0; 4])?) as usize;
        if length > PART_BYTES_MAX {
            return Err(damaged("a part is too long"));
        }
        let checksum = u64::from_le_bytes(self.fill([0; 8])?);
        let mut body = Vec::new();
        // The buffer grows as it is filled, so that a damaged length causes no huge allocation.
        if self.input.by_ref().take(length as u64).read_to_end(&mut body)? < length {
            return Err(damaged("its end is missing"));
        }
        self.checksum = XxHash3_64::oneshot_with_seed(self.checksum, &body);
        if checksum != self.checksum {
            return Err(damaged("a part does not match its checksum"));
        }
        match read_value(&body).map_err(|error| damaged(&error.to_string()))? {
            Part::Failed(reason) => Err(io::Error::other(reason)),
            Part::End if self.input.read(&mut [0])? > 0 => Err(damaged("bytes follow its end")),
            part => Ok(part),
        }
    }

    fn fill<B: AsMut<[u8]>>(&mut self, mut buffer: B) -> io::Result<B> {
        match self.input.read_exact(buffer.as_mut()) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(damaged("its end is missing"))
            }
            read => read.map(|()| buffer),
        }
    }
}

impl<R: Read> Read for Reader<R> {
    /// Reads consecutive `State` parts as one stream. The stream ends at the first other part,
    /// which is left for `next_part`.
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let Part::State(chunk) = self.peek()? else { return Ok(0) };
        let count = out.len().min(chunk.len());
        chunk.copy_to_slice(&mut out[..count]);
        if chunk.is_empty() {
            self.next = None;
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(file: &[u8]) -> io::Result<Vec<Part>> {
        let mut reader = Reader::new(file)?;
        std::iter::from_fn(|| reader.next_part().transpose()).collect()
    }

    // Goal: a file is read whole or refused. Method: seeded files, cut or changed at each byte.
    #[test]
    fn any_damage_is_found() {
        for seed in 0..20 {
            let draw = |at: usize| XxHash3_64::oneshot_with_seed(seed, &at.to_le_bytes());
            let parts: Vec<Part> = (0..seed as usize % 6)
                .map(|at| {
                    let bytes = Bytes::from(vec![draw(at) as u8; draw(at) as usize % 40]);
                    [
                        Part::State(bytes.clone()),
                        Part::Entry(Some(bytes)),
                        Part::NewCluster(draw(at)),
                    ][draw(at) as usize % 3]
                        .clone()
                })
                .collect();
            let mut file = Vec::new();
            let mut writer = Writer::new(&mut file);
            parts.iter().for_each(|part| writer.put(part).unwrap());
            writer.finish().unwrap();
            assert_eq!(read(&file).unwrap(), parts);
            assert!(read(&file.repeat(2)).is_err());
            for at in 0..file.len() {
                let mut changed = file.clone();
                changed[at] ^= 1 << (draw(at) % 8);
                assert!(read(&changed).is_err() && read(&file[..at]).is_err(), "{seed} {at}");
            }
        }
    }
}
