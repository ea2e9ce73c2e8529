//! Deletes the generations that no restore within the kept time needs.

use std::{io, time::Duration};

use super::{
    objects::{Archive, is_loss},
    points::{Listed, PointName},
};
use crate::base::known_bugs::ArchiveBug;

/// A full copy without points may still be that of a second archiver, until a later one is so old.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// Returns the names of the deleted generations.
pub(crate) fn expire(archive: &Archive, now_ms: u64, keep: Duration) -> io::Result<Vec<String>> {
    let listing = archive.list()?;
    let latest_time =
        listing.iter().flat_map(|listed| &listed.points).map(|point| point.time).max();
    // So neither one wrong clock nor a time without backups makes the points old.
    let present = now_ms.min(latest_time.unwrap_or(0));
    let has_age = |point: &PointName, age| {
        present.checked_sub(point.time).is_some_and(|ms| Duration::from_millis(ms) >= age)
    };

    let mut deleted = Vec::new();
    for (place, listed) in listing.iter().enumerate() {
        let later = &listing[place + 1..];
        let is_abandoned = || {
            later
                .iter()
                .flat_map(|listed| &listed.points)
                .any(|point| has_age(point, ABANDONED_AFTER.min(keep)))
        };
        // Some servers go on listing a folder that is empty.
        if listed.points.is_empty()
            && is_abandoned()
            && !archive.store.list(&format!("{}/data", listed.generation))?.is_empty()
        {
            deleted.push(delete(archive, listed)?);
        }
    }

    // A generation goes only if a later one can take its place for the oldest wanted time.
    let is_expired = |listed: &&Listed| {
        !listed.points.is_empty() && listed.points.iter().all(|point| has_age(point, keep))
    };
    for (place, successor) in listing.iter().enumerate().rev() {
        let expired = Vec::from_iter(listing[..place].iter().filter(is_expired));
        let Some(point) = successor.points.iter().rfind(|point| has_age(point, keep)) else {
            continue;
        };
        if expired.is_empty()
            || is_restorable(archive, point)?
            || ArchiveBug::RetentionUnchecked.is_back()
        {
            for listed in expired {
                deleted.push(delete(archive, listed)?);
            }
            break;
        }
    }
    Ok(deleted)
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
        archive.check_present(&point.generation, resolved.paths())?;
        resolved.paths().iter().try_for_each(|path| archive.read(path).map(drop))?;
        Ok(resolved.last_with_build.is_some())
    });
    match verified {
        Err(error) if is_loss(&error) => Ok(false),
        verified => verified,
    }
}
