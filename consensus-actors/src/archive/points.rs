//! The points of an archive: how they are named, listed and read, and which objects each needs.
//!
//! A point lists only the objects that are new since its parent. Points are never encrypted, because
//! an archiver has no secret key, and must be able to go on from the last one.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use consensus_core::NodeId;
use serde::{Deserialize, Serialize};

use super::objects::{Archive, compress, data_path, decompress, is_loss, length_in};
use crate::node::operations::backup::entries::Process;

pub(super) const FORMAT: u32 = 1;

/// The name of a point.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct PointName {
    pub(crate) generation: String,
    /// It is one above that of the parent. Two archivers may use the same number.
    pub(super) number: u64,
    /// The time of the cut, in milliseconds since 1970.
    pub(crate) time: u64,
    pub(super) hash: String,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Point {
    pub(super) format: u32,
    pub(super) parent: Option<PointName>,
    pub(crate) summary: Summary,
    /// The groups that have a base.
    pub(crate) tracks: BTreeMap<String, Track>,
    /// The objects with the marks of those groups, the header, and the states of all other groups.
    pub(super) cut: Vec<String>,
    /// The objects of the bases that are new.
    pub(crate) bases: BTreeMap<String, Vec<String>>,
    /// The new objects with entries and decisions, in order.
    pub(crate) logs: Vec<String>,
}

/// What is known of a generation at some point.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) cluster: String,
    /// They tell the cluster from others of its name.
    pub(super) fingerprints: Vec<String>,
    /// The process in which each member has last run.
    pub(super) processes: BTreeMap<NodeId, Process>,
    /// The programs that have run on the most nodes since the generation began. Only they may replay
    /// its entries. An update leaves none.
    pub(crate) builds: BTreeSet<String>,
    /// The programs that have supplied its bases.
    pub(super) base_builds: BTreeSet<String>,
    pub(crate) recipients: Vec<String>,
    /// The archiver's time at the first point.
    pub(super) completed_at: Option<u64>,
    /// The sizes before compression.
    pub(crate) base_bytes: u64,
    pub(crate) log_bytes: u64,
}

/// What the archive has of one group.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Track {
    /// The node that has supplied the base.
    pub(crate) source: NodeId,
    pub(super) base_index: u64,
    /// All entries from the base up to this one are there.
    pub(super) last_index: u64,
}

/// A folder of the archive. Its points are in the order of their numbers.
pub(crate) struct Listed {
    pub(crate) generation: String,
    pub(crate) points: Vec<PointName>,
}

/// A point together with all that it takes from its ancestors.
pub(crate) struct Resolved {
    pub(crate) name: PointName,
    /// Its `bases` and `logs` are complete.
    pub(crate) point: Point,
    /// The path of each base, log and point, with the number of the first point that needs it.
    pub(super) inherited: BTreeMap<String, u64>,
    /// The latest of this point and its ancestors that some program may replay.
    pub(super) last_with_build: Option<PointName>,
}

impl Point {
    fn decode(stored: &[u8]) -> io::Result<Self> {
        #[derive(Deserialize)]
        struct AnyPoint {
            format: u32,
        }
        let json = decompress(stored)?;
        if serde_json::from_slice::<AnyPoint>(&json)?.format > FORMAT {
            return Err(io::Error::other(
                "a later release has written it; use that release's `consensus`",
            ));
        }
        Ok(serde_json::from_slice(&json)?)
    }
}

impl PointName {
    fn parse(generation: &str, name: &str) -> Option<Self> {
        let (number, rest) = name.split_once('-')?;
        let (time, hash) = rest.split_once('-')?;
        hash.split_once('-')
            .filter(|(digits, length)| is_hex(digits, 64) && length.parse::<u64>().is_ok())?;
        let number = number.parse().ok()?;
        let time = time.parse().ok()?;
        Some(Self { generation: generation.to_owned(), number, time, hash: hash.to_owned() })
    }

    pub(crate) fn path(&self) -> String {
        let Self { generation, number, time, hash } = self;
        format!("{generation}/points/{number:06}-{time}-{hash}")
    }
}

/// Generations are ordered by their numbers, and not by any clock.
pub(super) fn generation_name(number: u64, random: u64) -> String {
    format!("{number:08}-{random:016x}")
}

/// Returns `None` for a folder that is not ours.
pub(super) fn number_of_generation(name: &str) -> Option<u64> {
    let (number, random) = name.split_once('-')?;
    number.parse().ok().filter(|_| is_hex(number, 8) && is_hex(random, 16))
}

fn is_hex(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

impl Archive {
    /// Lists the generations, the oldest first.
    pub(crate) fn list(&self) -> io::Result<Vec<Listed>> {
        let with_points =
            |generation: String| Ok(Listed { points: self.list_points(&generation)?, generation });
        self.list_generations()?.into_iter().map(with_points).collect()
    }

    fn list_generations(&self) -> io::Result<BTreeSet<String>> {
        let folders = self.store.list("")?.into_iter();
        Ok(folders.filter(|name| number_of_generation(name).is_some()).collect())
    }

    fn list_points(&self, generation: &str) -> io::Result<Vec<PointName>> {
        let names = self.store.list(&format!("{generation}/points"))?;
        let mut points =
            Vec::from_iter(names.iter().filter_map(|name| PointName::parse(generation, name)));
        points.sort();
        Ok(points)
    }

    pub(super) fn put_point(
        &self,
        generation: &str,
        time: u64,
        point: &Point,
    ) -> io::Result<PointName> {
        let number = point.parent.as_ref().map_or(1, |parent| parent.number + 1);
        let mut name =
            PointName { generation: generation.to_owned(), number, time, hash: String::new() };
        name.hash = self.put(&name.path(), &compress(&serde_json::to_vec(point)?)?)?;
        Ok(name)
    }

    pub(crate) fn read_point(&self, name: &PointName) -> io::Result<Point> {
        Point::decode(&self.read(&name.path())?)
    }

    /// Returns the last point that is not damaged itself, in the order of the generations.
    pub(super) fn last_readable(&self) -> io::Result<Option<(PointName, Point)>> {
        for generation in self.list_generations()?.iter().rev() {
            for name in self.list_points(generation)?.into_iter().rev() {
                match self.read_point(&name) {
                    Err(error) if is_loss(&error) => {}
                    read => return Ok(Some((name, read?))),
                }
            }
        }
        Ok(None)
    }

    /// Reads a point and its ancestors. `on_read` gets the number of each before it is read.
    pub(crate) fn resolve(
        &self,
        name: &PointName,
        on_read: &mut dyn FnMut(u64),
    ) -> io::Result<Resolved> {
        // Only a point knows its parent, but the listing shows which points to read ahead.
        let mut listed = self.list_points(&name.generation)?;
        listed.retain(|earlier| earlier.number <= name.number);
        let answers = self.read_each(listed.iter().rev().map(PointName::path));
        let mut read_ahead = listed.iter().rev().zip(answers).peekable();

        let mut resolved = None;
        let mut next = Some(name.clone());
        while let Some(name) = next {
            on_read(name.number);
            // These belong to the branch of another archiver.
            while read_ahead.next_if(|(other, _)| **other > name).is_some() {}
            let stored = match read_ahead.next_if(|(other, _)| **other == name) {
                Some((_, answer)) => answer?,
                None => self.read(&name.path())?,
            };
            let point = Point::decode(&stored)?;
            next = point.parent.clone();
            resolved.get_or_insert_with(|| Resolved::new(&name, &point)).inherit(name, point);
        }
        let mut resolved = resolved.expect("the loop has run");
        resolved.point.logs.reverse();
        Ok(resolved)
    }

    /// Checks that these objects of a generation exist and have their lengths. It reads only those
    /// for which a listing does not show that.
    pub(super) fn check_present(
        &self,
        generation: &str,
        mut paths: BTreeSet<String>,
    ) -> io::Result<()> {
        for folder in ["data", "points"] {
            for (name, length) in self.store.lengths(&format!("{generation}/{folder}"))? {
                if length_in(&name) == Some(length) {
                    paths.remove(&format!("{generation}/{folder}/{name}"));
                }
            }
        }
        self.read_each(paths).try_for_each(|answer| answer.map(drop))
    }
}

impl Resolved {
    fn new(name: &PointName, point: &Point) -> Self {
        let point = Point { bases: BTreeMap::new(), logs: Vec::new(), ..point.clone() };
        Self { name: name.clone(), point, inherited: BTreeMap::new(), last_with_build: None }
    }

    /// Adds the objects of the next older point. It collects the logs in reverse order.
    fn inherit(&mut self, name: PointName, mut older: Point) {
        let Point { tracks, bases, logs, .. } = &mut self.point;
        older.bases.retain(|group, _| tracks.contains_key(group) && !bases.contains_key(group));
        let hashes = older.bases.values().flatten().chain(&older.logs);
        let paths = hashes.map(|hash| data_path(&name.generation, hash)).chain([name.path()]);
        self.inherited.extend(paths.map(|path| (path, name.number)));
        bases.append(&mut older.bases);
        logs.extend(older.logs.into_iter().rev());
        if !older.summary.builds.is_empty() {
            self.last_with_build.get_or_insert(name);
        }
    }

    /// Returns the paths of all objects that a restore needs.
    pub(crate) fn paths(&self) -> BTreeSet<String> {
        let cut = self.point.cut.iter().map(|hash| data_path(&self.name.generation, hash));
        cut.chain(self.inherited.keys().cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use twox_hash::XxHash3_64;

    use super::*;

    // Goal: our names are read back, and other files are never taken for ours, which may be deleted.
    // Method: random names, with a foreign character at each place.
    #[test]
    fn only_own_names_are_read() {
        for seed in 0..100 {
            let random = XxHash3_64::oneshot_with_seed(seed, b"name");
            let generation = generation_name(seed, random);
            let hash = format!("{random:064x}-{seed}");
            let point = PointName { generation, number: random >> (seed % 64), time: random, hash };
            let read = |path: &str| {
                let (folder, name) = path.split_once("/points/")?;
                Some((number_of_generation(folder)?, PointName::parse(folder, name)?))
            };
            assert_eq!(read(&point.path()), Some((seed, point.clone())));
            for place in 0..=point.path().len() {
                let mut changed = point.path();
                changed.insert(place, ['.', '-', 'é', ' '][seed as usize % 4]);
                assert_eq!(read(&changed), None, "{changed}");
            }
        }
    }
}
