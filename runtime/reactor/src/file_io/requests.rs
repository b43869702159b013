//! Starts the requests for files, and queues their replies for the service.

use super::paths;
use crate::context::{CoreContext, PendingEvent};
use crate::lifecycle::commands::{CoreCommand, FileOutcome};
use crate::thread_pool::SYSTEM_CALLS;
use machine::Ticket;
use machine::file_io::{FileAccess, FileId, FileReply, FileRequest, PathChange};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::sync::Arc;

impl<M> CoreContext<M> {
    pub(crate) fn start_file_request(&mut self, ticket: Ticket, request: FileRequest) {
        match request {
            FileRequest::Open(id, path, flags) => {
                let report_blocking = self.blocking_reporter(ticket);
                self.call_on_thread(ticket, move || {
                    if flags.changes_file() && !flags.regular_only {
                        report_blocking(&path);
                    }
                    paths::open(&path, flags).map(|(file, kind)| FileOutcome::Opened(id, file, kind))
                });
            }
            FileRequest::Access(id, access) => self.access_file(ticket, id, access),
            FileRequest::Close(id) => {
                let file = self.files.open.remove(&id);
                self.change_on_thread(ticket, || {
                    drop(file);
                    Ok(())
                });
            }
            FileRequest::Query(path, query) => {
                self.reply_from_thread(ticket, move || paths::query(&path, query))
            }
            FileRequest::Change(path, change) => {
                let rewrite = matches!(change, PathChange::Write(_)).then(|| self.files.rewrites.clone());
                let report_blocking = self.blocking_reporter(ticket);
                self.change_on_thread(ticket, move || {
                    let _rewrite = rewrite.filter(|_| !report_blocking(&path));
                    paths::change(&path, change)
                });
            }
        }
    }

    /// Returns a function for the request's thread, which sends [`FileReply::MayBlock`] if that applies, and returns whether it did.
    fn blocking_reporter(&self, ticket: Ticket) -> Box<dyn FnOnce(&Path) -> bool + Send> {
        let cores = self.channels.handles().clone();
        let core = self.shard.core;
        Box::new(move |path| {
            let may_block = paths::may_block(path);
            if may_block {
                cores.command(core, CoreCommand::File(ticket, Ok(FileOutcome::Reply(FileReply::MayBlock))));
            }
            may_block
        })
    }

    fn access_file(&mut self, ticket: Ticket, id: FileId, access: FileAccess) {
        let (mut file, kind) = self.files.open.get(&id).expect("a service accesses only open files").clone();
        let fd = file.as_raw_fd();
        // A request for a FIFO or a terminal might never complete. In the ring, it would keep the core from exiting.
        let has_offsets = kind.is_file() || kind.is_block_device();
        match access {
            FileAccess::Read { length, .. } if !has_offsets => self.reply_from_thread(ticket, move || {
                let mut bytes = vec![0; length];
                let length = retry_interrupted(|| file.read(&mut bytes))?;
                bytes.truncate(length);
                Ok(FileReply::Bytes(bytes))
            }),
            FileAccess::Write { bytes, .. } if !has_offsets => self.reply_from_thread(ticket, move || {
                file.write_all(&bytes).map(|()| FileReply::Written(bytes.len()))
            }),
            FileAccess::Read { offset, length } => {
                let (tag, buffer) = self.files.hold(ticket, file, vec![0; length], true);
                self.ring.read_at(fd, buffer.as_mut_ptr(), length, offset, tag);
            }
            FileAccess::Write { offset, bytes } => {
                let (tag, bytes) = self.files.hold(ticket, file, bytes, false);
                self.ring.write_at(fd, bytes, offset, false, tag);
            }
            FileAccess::Sync { is_data } => {
                let (tag, _) = self.files.hold(ticket, file, Vec::new(), false);
                self.ring.sync(fd, is_data, tag);
            }
            FileAccess::Status => self.reply_from_thread(ticket, move || paths::status(&file.metadata()?)),
            FileAccess::SetLength(length) => self.change_on_thread(ticket, move || file.set_len(length)),
        }
    }

    pub(crate) fn file_request_completed(&mut self, index: u32, result: i32) {
        let requests = &mut self.files.in_ring;
        let mut request =
            requests.key_at(index).and_then(|key| requests.remove(key)).expect("a request completes once");
        let reply = match usize::try_from(result) {
            Ok(length) if request.is_read => {
                request.buffer.truncate(length);
                Ok(FileReply::Bytes(request.buffer))
            }
            Ok(length) => Ok(FileReply::Written(length)),
            Err(_) => Err(io::Error::from_raw_os_error(-result)),
        };
        self.pending.push_back(PendingEvent::File(request.ticket, reply));
    }

    fn change_on_thread(&mut self, ticket: Ticket, call: impl FnOnce() -> io::Result<()> + Send + 'static) {
        self.reply_from_thread(ticket, || call().map(|()| FileReply::Done));
    }

    fn reply_from_thread(
        &mut self,
        ticket: Ticket,
        call: impl FnOnce() -> io::Result<FileReply> + Send + 'static,
    ) {
        self.call_on_thread(ticket, || call().map(FileOutcome::Reply));
    }

    fn call_on_thread(
        &mut self,
        ticket: Ticket,
        call: impl FnOnce() -> io::Result<FileOutcome> + Send + 'static,
    ) {
        let cores = self.channels.handles().clone();
        let core = self.shard.core;
        if let Err(error) =
            SYSTEM_CALLS.try_run(move || cores.command(core, CoreCommand::File(ticket, call())))
        {
            self.file_call_returned(ticket, Err(error));
        }
    }

    pub(crate) fn file_call_returned(&mut self, ticket: Ticket, outcome: io::Result<FileOutcome>) {
        let reply = outcome.map(|outcome| match outcome {
            FileOutcome::Opened(id, file, kind) => {
                self.files.open.insert(id, (Arc::new(file), kind));
                FileReply::Opened(paths::kind_of(kind))
            }
            FileOutcome::Reply(reply) => reply,
        });
        self.pending.push_back(PendingEvent::File(ticket, reply));
    }
}

fn retry_interrupted(mut call: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
