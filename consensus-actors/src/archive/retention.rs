//! Deletes the generations that no restore within the kept time needs.

use std::{io, time::Duration};

use super::{
    objects::{Archive, is_loss},
    points::{Listed, PointName, latest},
};
use crate::base::known_bugs::ArchiveBug;

/// Returns the names of the deleted generations.
pub(crate) fn expire(archive: &Archive, now_ms: u64, keep: Duration) -> io::Result<Vec<String>> {
    let listing = archive.list()?;
    let Some(latest) = latest(&listing) else { return Ok(Vec::new()) };
    // So neither one wrong clock nor a time without backups makes the points old.
    let oldest_wanted =
        now_ms.min(latest.time).saturating_sub(keep.as_millis().try_into().unwrap_or(u64::MAX));
    let is_old = |point: &PointName| point.time <= oldest_wanted;

    // A generation goes only if a later one can take its place for the oldest wanted time.
    for (place, successor) in listing.iter().enumerate().rev() {
        let expired = Vec::from_iter(
            listing[..place].iter().filter(|listed| listed.points.iter().all(is_old)),
        );
        let Some(point) = successor.points.iter().rfind(|point| is_old(point)) else { continue };
        // Some servers go on listing a folder that is empty.
        let expired = with_objects(archive, expired)?;
        if expired.is_empty() {
            break;
        }
        if is_intact(archive, point)? || ArchiveBug::RetentionUnchecked.is_back() {
            for generation in &expired {
                archive.store.remove(&format!("{generation}/points"))?;
                archive.store.remove(generation)?;
            }
            return Ok(expired);
        }
    }
    Ok(Vec::new())
}

fn with_objects(archive: &Archive, listing: Vec<&Listed>) -> io::Result<Vec<String>> {
    let mut generations = Vec::new();
    for Listed { generation, points } in listing {
        if !points.is_empty() || !archive.store.list(&format!("{generation}/data"))?.is_empty() {
            generations.push(generation.clone());
        }
    }
    Ok(generations)
}

/// Reads all that a point needs, since it may become the last one that can be restored.
fn is_intact(archive: &Archive, point: &PointName) -> io::Result<bool> {
    let verified = archive.resolve(point, &mut |_| {}).and_then(|resolved| {
        archive.check_present(&point.generation, resolved.paths())?;
        resolved.paths().iter().try_for_each(|path| archive.read(path).map(drop))
    });
    match verified {
        Err(error) if is_loss(&error) => Ok(false),
        verified => verified.map(|()| true),
    }
}
