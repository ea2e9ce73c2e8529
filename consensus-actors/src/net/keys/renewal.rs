//! The epoch of a restored or recovered cluster, which `keys renew` writes.
//!
//! The new cluster has the name of the old one, and may have its keys. So it needs an epoch that no
//! other cluster has used, or a faulty node could replay that cluster's votes.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
};

use consensus_core::pbft::KeyHistory;

use super::files::{PUBLIC_FILE, read_keyrings, read_public, write_keys};
use crate::{
    base::error::{Error, Result},
    storage::operator_files::{PUBLIC, write_atomically},
};

/// An epoch from this one on is the time of a restore. No cluster makes so many changes.
const RENEWED_EPOCH_MIN: u64 = 1_000_000_000_000;

/// What a restored directory says about epochs.
#[derive(Clone, Copy)]
pub(crate) struct Renewal {
    /// The latest epoch that the backup or the recovered disks know of.
    pub(crate) old_epoch: u64,
    /// When the directory was written, in milliseconds since 1970.
    pub(crate) restored_at_ms: u64,
}

impl Renewal {
    /// Returns the first epoch of the new cluster. All owners get the same one, and another restore
    /// of the same backup gets another.
    pub(crate) fn epoch(self) -> u64 {
        self.restored_at_ms.max(self.old_epoch.saturating_add(1))
    }

    /// Returns whether the latest epoch of a file is one that another cluster may have used.
    ///
    /// For an epoch above the old one, that is only a suspicion. It is a reason not to found a
    /// cluster, but not to stop one that `has_run`.
    pub(crate) fn is_needed(self, history: &KeyHistory, has_run: bool) -> bool {
        let latest = history.latest().epoch();
        if latest <= self.old_epoch {
            return true;
        }
        // `keys change` leaves no gaps, so the old cluster may have made these changes after the
        // backup.
        let is_listed = |epoch| history.keyrings().iter().any(|listed| listed.epoch() == epoch);
        let continues_old_cluster = (self.old_epoch..latest).all(is_listed);
        let is_of_earlier_restore = (RENEWED_EPOCH_MIN..self.epoch()).contains(&latest);
        !has_run && (continues_old_cluster || is_of_earlier_restore)
    }

    /// Lets `public.json` begin with the new epoch, and with its latest keys. Returns the copy of
    /// the former file; `None` if the file was renewed already.
    pub(crate) fn write(self, directory: &Path) -> Result<Option<PathBuf>> {
        if read_keyrings(directory)?[0].epoch() == self.epoch() {
            return Ok(None);
        }
        let path = directory.join(PUBLIC_FILE);
        let mut public = read_public(&path)?;
        // The disks of the old cluster can be read only with the former file.
        let copy = directory.join(format!("public.epoch-{}.json", public.epoch));
        write_atomically(&copy, PUBLIC, |file| file.write_all(&fs::read(&path)?))
            .map_err(|error| Error::of_file(&copy, error))?;
        public.epoch = self.epoch();
        public.earlier.clear();
        write_keys(directory, &[], &public).map_err(|error| Error::of_file(directory, error))?;
        Ok(Some(copy))
    }
}

#[cfg(test)]
mod tests {
    use consensus_core::NodeId;

    use super::*;
    use crate::net::keys::{
        Keys,
        change::{KeyChange, change_keys},
        files::generate_keys,
    };

    const RESTORE: Renewal = Renewal { old_epoch: 1, restored_at_ms: 1_800_000_000_000 };

    fn history_of_second_node(directory: &Path) -> KeyHistory {
        Keys::of_node(directory, NodeId::new(2).unwrap()).unwrap().history
    }

    // Goal: a node finds its rotated key after a restore. Repeating the renewal changes nothing.
    #[test]
    fn rotated_key_survives_a_renewal() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path();
        generate_keys(directory, 1..=4, &[]).unwrap();
        change_keys(directory, KeyChange::Rotate(2)).unwrap();
        fs::remove_file(directory.join("node-2.key")).unwrap();
        fs::write(directory.join("node-2.epoch-9.key"), "unused").unwrap();
        let former = fs::read(directory.join(PUBLIC_FILE)).unwrap();

        let copy = RESTORE.write(directory).unwrap().unwrap();
        assert_eq!(fs::read(copy).unwrap(), former);
        assert_eq!(history_of_second_node(directory).latest().epoch(), RESTORE.epoch());

        change_keys(directory, KeyChange::Add(5)).unwrap();
        let changed = history_of_second_node(directory);
        assert_eq!(RESTORE.write(directory).unwrap(), None);
        assert_eq!(history_of_second_node(directory), changed);
    }

    // Goal: a skipped renewal is noticed, even if the file has changed since the backup.
    #[test]
    fn epochs_of_other_clusters_need_a_renewal() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path();
        generate_keys(directory, 1..=4, &[]).unwrap();
        assert!(RESTORE.is_needed(&history_of_second_node(directory), true));

        change_keys(directory, KeyChange::Rotate(2)).unwrap();
        assert!(RESTORE.is_needed(&history_of_second_node(directory), false));
        assert!(!RESTORE.is_needed(&history_of_second_node(directory), true));

        RESTORE.write(directory).unwrap();
        assert!(!RESTORE.is_needed(&history_of_second_node(directory), false));
        let second_restore = Renewal { restored_at_ms: RESTORE.restored_at_ms + 60_000, ..RESTORE };
        assert!(second_restore.is_needed(&history_of_second_node(directory), false));
    }
}
