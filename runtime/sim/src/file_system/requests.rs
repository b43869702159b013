//! The requests that have begun and not ended. A request takes effect when it ends, with three exceptions: a sync covers only the changes
//! that preceded its beginning, a read can see a part of a concurrent write, and the end of the process can leave a part of a request.

use super::FileSystem;
use super::tree::{Entry, Inode};
use machine::file_io::{FileAccess, FileReply, FileRequest, PathQuery};
use machine::{CoreId, Rng, Ticket, WallTime};
use std::{io, mem};

pub(crate) type Reply = (CoreId, Ticket, io::Result<FileReply>);

#[derive(Clone, Debug)]
pub(crate) struct Pending {
    pub(crate) core: CoreId,
    ticket: Ticket,
    pub(crate) request: FileRequest,
    began: WallTime,
    /// The version that the request's file, or the tree of names, had at the beginning.
    pub(super) version: u64,
}

/// What the disk does with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskState {
    /// The disk works, and has this many free bytes.
    Free(u64),
    Full,
    Failed,
    /// The process ends during the request.
    Interrupted,
}

/// The circumstances in which a request takes effect.
pub(super) struct Execution<'a> {
    pub(super) time: WallTime,
    pub(super) disk: DiskState,
    pub(super) rng: &'a mut Rng,
    replies: Vec<Reply>,
}

impl FileSystem {
    /// Returns the number with which to [`take`](Self::take) the request.
    pub(crate) fn begin(
        &mut self,
        core: CoreId,
        ticket: Ticket,
        request: FileRequest,
        time: WallTime,
    ) -> u64 {
        let mut version = 0;
        if let FileRequest::Close(id) = request {
            self.open.remove(&(core, id));
        } else if let FileRequest::Access(id, _) = request {
            version = match self.open[&(core, id)].entry {
                Entry::File(inode) => self.files[&inode].version(),
                Entry::Directory(_) => self.names.version(),
            };
        }
        self.last_request += 1;
        self.pending.insert(self.last_request, Pending { core, ticket, request, began: time, version });
        self.last_request
    }

    /// Returns `None` for a read that has ended during a write.
    pub(crate) fn take(&mut self, number: u64) -> Option<Pending> {
        self.pending.remove(&number)
    }

    /// Executes a request. Returns its reply, after the replies of the reads that have overlapped it.
    pub(crate) fn finish(
        &mut self,
        pending: Pending,
        disk: DiskState,
        time: WallTime,
        rng: &mut Rng,
    ) -> Vec<Reply> {
        let mut execution = Execution { time, disk, rng, replies: Vec::new() };
        self.answer(pending, &mut execution);
        execution.replies
    }

    pub(super) fn answer(&mut self, pending: Pending, execution: &mut Execution<'_>) {
        let (core, ticket) = (pending.core, pending.ticket);
        let reply = self.execute(pending, execution);
        execution.replies.push((core, ticket, reply));
    }

    /// Lets some of the requests take effect, although their process ends.
    pub(super) fn interrupt_requests(&mut self, rng: &mut Rng) {
        for pending in mem::take(&mut self.pending).into_values() {
            let time = pending.began;
            if !matches!(pending.request, FileRequest::Access(_, FileAccess::Sync { .. }))
                && rng.below(2) == 0
            {
                self.finish(pending, DiskState::Interrupted, time, rng);
            }
        }
    }

    /// Removes and returns some of the requests that read a file's contents or length.
    pub(super) fn take_some_reads(&mut self, inode: Inode, rng: &mut Rng) -> Vec<Pending> {
        let reads =
            self.pending.iter().filter(|(_, pending)| self.read_by(pending) == Some(Entry::File(inode)));
        let numbers = Vec::from_iter(reads.map(|(number, _)| *number).filter(|_| rng.below(2) == 0));
        numbers.into_iter().filter_map(|number| self.take(number)).collect()
    }

    fn read_by(&self, pending: &Pending) -> Option<Entry> {
        match &pending.request {
            FileRequest::Access(
                id,
                FileAccess::Read { .. } | FileAccess::Blocks { is_write: false, .. } | FileAccess::Status,
            ) => Some(self.open[&(pending.core, *id)].entry),
            FileRequest::Query(path, PathQuery::Contents | PathQuery::Status { .. }) => {
                self.names.current().locate(path).ok()?.entry
            }
            _ => None,
        }
    }
}
