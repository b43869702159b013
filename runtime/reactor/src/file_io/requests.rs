//! Starts the requests for files, and queues their replies for the service.

use super::paths;
use crate::context::{CoreContext, PendingEvent};
use crate::lifecycle::commands::{CoreCommand, FileOutcome};
use crate::thread_pool::SYSTEM_CALLS;
use machine::Ticket;
use machine::file_io::{FileAccess, FileId, FileReply, FileRequest};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::{fs, io};

impl<M> CoreContext<M> {
    pub(crate) fn start_file_request(&mut self, ticket: Ticket, request: FileRequest) {
        match request {
            FileRequest::Open(id, path, mode) => {
                self.call_on_thread(ticket, move || Ok(FileOutcome::Opened(id, paths::open(&path, mode)?)));
            }
            FileRequest::OpenDirectory(id, path) => {
                self.call_on_thread(ticket, move || {
                    Ok(FileOutcome::Opened(id, paths::open_directory(&path)?))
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
            FileRequest::Rename(from, to) => self.change_on_thread(ticket, move || paths::rename(&from, &to)),
            FileRequest::Remove(path) => self.change_on_thread(ticket, || fs::remove_file(path)),
            FileRequest::CreateDirectories(path) => {
                self.change_on_thread(ticket, move || paths::create_directories(&path));
            }
        }
    }

    fn access_file(&mut self, ticket: Ticket, id: FileId, access: FileAccess) {
        let file = self.files.open.get(&id).expect("a service accesses only open files").clone();
        let fd = file.as_raw_fd();
        match access {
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
            FileAccess::Length => {
                self.call_on_thread(ticket, move || Ok(FileOutcome::Length(file.metadata()?.len())))
            }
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
                Ok(FileReply::of_bytes(request.buffer))
            }
            Ok(length) => Ok(FileReply::of_length(length as u64)),
            Err(_) => Err(io::Error::from_raw_os_error(-result)),
        };
        self.pending.push_back(PendingEvent::File(request.ticket, reply));
    }

    fn change_on_thread(&mut self, ticket: Ticket, call: impl FnOnce() -> io::Result<()> + Send + 'static) {
        self.call_on_thread(ticket, || call().map(|()| FileOutcome::Done));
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
            FileOutcome::Opened(id, file) => {
                self.files.open.insert(id, Arc::new(file));
                FileReply::default()
            }
            FileOutcome::Length(length) => FileReply::of_length(length),
            FileOutcome::Done => FileReply::default(),
        });
        self.pending.push_back(PendingEvent::File(ticket, reply));
    }
}
