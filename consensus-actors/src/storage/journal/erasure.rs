//! Removes all files with records from before some moment, once their groups have released them.

use std::io;

use actix::{ActorContext, Context, Handler, Message};
use consensus_core::{GroupId, journal::JournalError};

use super::{JournalActor, Records, released};
use crate::{base::abort::AbortOnPanic, surroundings::DiskPath};

/// The files that had the journal's records at some moment.
#[derive(Clone)]
pub(crate) struct OldFiles {
    data: DiskPath,
    first_new_segment: u64,
    /// The files of parked records that only the old segments name.
    parked: Vec<String>,
}

impl Records {
    /// Has all further records go to new files.
    pub(crate) async fn seal(&self, data: DiskPath) -> io::Result<OldFiles> {
        let Self::Durable { journal, .. } = self else {
            return Err(io::ErrorKind::NotFound.into());
        };
        journal.send(Seal(data)).await.map_err(io::Error::other)?
    }

    /// Asks a group to release its old records.
    pub(crate) fn request_room(&self, group: GroupId) {
        if let Self::Durable { journal, .. } = self {
            journal.do_send(RequestRoom(group));
        }
    }

    /// Removes the files, or returns a group that still needs them.
    pub(crate) async fn try_remove(&self, files: OldFiles) -> io::Result<Option<GroupId>> {
        let Self::Durable { journal, .. } = self else {
            return Err(io::ErrorKind::NotFound.into());
        };
        journal.send(Remove(files)).await.map_err(io::Error::other)?
    }
}

struct Seal(DiskPath);

struct Remove(OldFiles);

struct RequestRoom(GroupId);

impl Message for RequestRoom {
    type Result = ();
}

impl Message for Seal {
    type Result = io::Result<OldFiles>;
}

impl Message for Remove {
    type Result = io::Result<Option<GroupId>>;
}

impl Handler<RequestRoom> for JournalActor {
    type Result = ();

    fn handle(&mut self, RequestRoom(group): RequestRoom, _: &mut Self::Context) {
        let _guard = AbortOnPanic("journal");
        self.request_room(group, self.writer.segments());
    }
}

impl Handler<Seal> for JournalActor {
    type Result = io::Result<OldFiles>;

    fn handle(&mut self, Seal(data): Seal, ctx: &mut Self::Context) -> Self::Result {
        let _guard = AbortOnPanic("journal");
        let first_new_segment = self.writer.seal().map_err(|error| on_error(error, ctx))?;
        let parked = self.writer.parking.files_of_hosted(&data)?;
        Ok(OldFiles { data, first_new_segment, parked })
    }
}

impl Handler<Remove> for JournalActor {
    type Result = io::Result<Option<GroupId>>;

    fn handle(&mut self, Remove(files): Remove, ctx: &mut Self::Context) -> Self::Result {
        let _guard = AbortOnPanic("journal");
        // In an idle journal, nothing else would write the marker of a group that was just parked.
        self.writer.commit().map_err(|error| on_error(error, ctx))?;
        if let Some((oldest, holders)) = self.writer.holders(0)
            && oldest < files.first_new_segment
        {
            assert!(!holders.is_empty(), "a commit removes the segments that no group needs");
            return Ok(holders.first().copied());
        }
        // An old segment may have become the spare file, and keeps its records until it is filled
        // with zeros. A new segment waits for that.
        self.writer.seal().map_err(|error| on_error(error, ctx))?;
        let directory = files.data.join("journal");
        for name in directory.list()?.iter().filter(|name| name.starts_with(released::PREFIX)) {
            directory.join(name).remove_if_present()?;
        }
        directory.sync_directory()?;
        for name in &files.parked {
            files.data.join(name).remove_if_present()?;
        }
        files.data.sync_directory()?;
        Ok(None)
    }
}

/// Ends the actor, as a failed commit does, unless the disk is only full.
fn on_error(error: JournalError, ctx: &mut Context<JournalActor>) -> io::Error {
    if !matches!(error, JournalError::Full) {
        ctx.terminate();
    }
    io::Error::other(error)
}
