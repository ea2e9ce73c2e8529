//! Copies a base of each group that lacks one, one after the other.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Generation, Upload, next_part};
use crate::{
    archive::{
        archiver::{RETRY_PAUSES, wait_for},
        points::Track,
    },
    base::error::Result,
    node::operations::backup::follow::{BaseOrigin, Wanted},
};

const PROGRESS_EVERY: Duration = Duration::from_secs(5);

impl Generation<'_> {
    pub(super) async fn keep_copying(&self) -> ! {
        let mut pauses = RETRY_PAUSES.pauses();
        let mut turn = 0;
        let mut shown_at = Instant::now();
        loop {
            let group = wait_for(|| self.state.borrow().without_base().next().cloned()).await;
            self.state.borrow_mut().copying = Some(group.clone());
            let copied = self.copy_base(turn, &group, &mut shown_at).await;
            self.state.borrow_mut().copying = None;
            match copied {
                Ok(hashes) => {
                    self.state.borrow_mut().new_bases.insert(group, hashes);
                    pauses = RETRY_PAUSES.pauses();
                }
                Err(error) => {
                    self.state.borrow_mut().tracks.remove(&group);
                    self.state.borrow_mut().awaits_bases = true;
                    self.archiver
                        .contacts
                        .log(format_args!("warning: copying {group:?} again after: {error}"));
                    turn += 1;
                    sleep(pauses.next_pause()).await;
                }
            }
        }
    }

    /// Returns the hashes of the base's objects.
    async fn copy_base(
        &self,
        turn: usize,
        group: &str,
        shown_at: &mut Instant,
    ) -> Result<Vec<String>> {
        let (BaseOrigin { node, index }, mut parts) =
            self.ask(turn, Wanted::Base(group.to_owned())).await?;
        // The entries are fetched from now on, since a large base may outlast them in the spools.
        let track = Track { source: node, base_index: index, last_index: index };
        self.state.borrow_mut().tracks.insert(group.to_owned(), track);
        let source = self.state.borrow().summary.processes.get(&node).cloned();
        self.state.borrow_mut().summary.base_builds.extend(source.map(|process| process.build));
        let mut upload = Upload::new(self);
        while let Some(part) = next_part(&mut parts).await? {
            self.state.borrow_mut().summary.base_bytes += part.content_bytes() as u64;
            upload.add(part).await;
            if shown_at.elapsed() >= PROGRESS_EVERY {
                *shown_at = Instant::now();
                self.show_progress(group);
            }
        }
        Ok(upload.finish().await)
    }

    fn show_progress(&self, group: &str) {
        let state = self.state.borrow();
        self.archiver.contacts.log(format_args!(
            "copying {group:?}; {} of {} groups are left, {} MiB so far",
            state.without_base().count(),
            state.incremental.len(),
            state.summary.base_bytes >> 20
        ));
    }
}
