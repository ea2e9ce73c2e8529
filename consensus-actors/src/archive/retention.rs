//! Deletes the generations that no restore within the kept time needs.

use std::{io, time::Duration};

use super::{
    objects::{Archive, is_loss},
    points::{Listed, PointName},
};

/// A gap between two points counts with at most this share of the kept time, or with two intervals.
const GAP_DIVISOR: u32 = 100;

/// Deletes the generations before the last one that has a restorable point older than `keep`, and
/// returns their names. `every` is the interval between two points.
pub(crate) fn expire(
    archive: &Archive,
    keep: Duration,
    every: Duration,
) -> io::Result<Vec<String>> {
    let listing = archive.list()?;
    let gap_max = (keep / GAP_DIVISOR).max(2 * every);
    // With this margin, even a jump of a clock takes nothing from the kept time.
    let Some(last_old) = last_with_age(&listing, keep.saturating_add(gap_max), gap_max) else {
        return Ok(Vec::new());
    };
    let mut earlier = Vec::new();
    for listed in listing.iter().take_while(|listed| listed.generation <= last_old.generation) {
        if has_objects(archive, listed)? {
            earlier.push(listed);
        }
    }
    let is_old = |point: &&PointName| *point <= last_old && point.time <= last_old.time;
    while let Some(successor) = earlier.pop() {
        let Some(point) = successor.points.iter().rfind(is_old) else { continue };
        // A second archiver may still be adding points to an earlier generation.
        let has_ended = |listed: &&Listed| listed.points.iter().all(|own| own.time <= point.time);
        let expired = Vec::from_iter(earlier.iter().copied().filter(has_ended));
        if expired.is_empty() || is_restorable(archive, point)? {
            return expired.into_iter().map(|listed| delete(archive, listed)).collect();
        }
    }
    Ok(Vec::new())
}

/// Returns the last point after which the later points cover a time of `age`. No clock is trusted:
/// a long gap may be a jump of a clock, so it counts only as `gap_max`, and a step back as nothing.
fn last_with_age(listing: &[Listed], age: Duration, gap_max: Duration) -> Option<&PointName> {
    let mut newest_first = listing.iter().flat_map(|listed| &listed.points).rev().peekable();
    let mut earliest_time = newest_first.peek()?.time;
    let mut covered = Duration::ZERO;
    newest_first.find(|point| {
        let gap = Duration::from_millis(earliest_time.saturating_sub(point.time));
        covered += gap.min(gap_max);
        earliest_time = earliest_time.min(point.time);
        covered >= age
    })
}

/// Some servers go on listing a folder that is empty.
fn has_objects(archive: &Archive, Listed { generation, points }: &Listed) -> io::Result<bool> {
    Ok(!points.is_empty() || !archive.store.list(&format!("{generation}/data"))?.is_empty())
}

/// The points go first, so that an interruption leaves none that lacks its data.
fn delete(archive: &Archive, Listed { generation, .. }: &Listed) -> io::Result<String> {
    archive.store.remove(&format!("{generation}/points"))?;
    archive.store.remove(generation)?;
    Ok(generation.clone())
}

/// Reads all that a point needs, since it may become the last one that can be restored.
fn is_restorable(archive: &Archive, point: &PointName) -> io::Result<bool> {
    let verified = archive.resolve(point, &mut |_| {}).and_then(|resolved| {
        archive.read_each(resolved.paths()).try_for_each(|answer| answer.map(drop))?;
        Ok(resolved.last_with_build.is_some())
    });
    match verified {
        Err(error) if is_loss(&error) => Ok(false),
        verified => verified,
    }
}
