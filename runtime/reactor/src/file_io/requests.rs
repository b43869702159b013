//! Starts the requests for files, and queues their replies for the service.

use super::open_file::OpenFile;
use super::{Memory, known_paths, paths};
use crate::context::{CoreContext, PendingEvent};
use crate::lifecycle::commands::{CoreCommand, FileOutcome};
use crate::syscall::allocate;
use crate::thread_pool::SYSTEM_CALLS;
use machine::file_io::{FileAccess, FileId, FileReply, FileRequest, PathChange, PathQuery};
use machine::{Blob, Ticket};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A core replies to its own calls within their turn until they reach either bound. A task that reads files in a loop then lets the sockets run.
const OWN_CALLS_MAX: u32 = 32;
const OWN_BYTES_MAX: usize = 1024 * 1024;

impl<M> CoreContext<M> {
    pub(crate) fn start_file_request(&mut self, ticket: Ticket, request: FileRequest) {
        match request {
            FileRequest::Open(id, path, flags) => {
                let report_blocking = self.blocking_reporter(ticket);
                self.call_on_thread(ticket, move || {
                    if flags.changes_file() {
                        report_blocking(&path);
                    }
                    paths::open(&path, flags).map(|file| FileOutcome::Opened(id, path, file))
                });
            }
            FileRequest::Access(id, access) => self.access_file(ticket, id, access),
            FileRequest::Close(id) => {
                let file = self.files.table.open.borrow_mut().remove(&id);
                // The thread that closes the file could be overtaken by a request for its lock.
                file.iter().for_each(|file| file.release_lock());
                if file.as_ref().is_none_or(|file| file.closes_quickly(self.now.at)) {
                    return self.pending.push_back(PendingEvent::File(ticket, Ok(FileReply::Done)));
                }
                self.change_on_thread(ticket, || {
                    drop(file);
                    Ok(())
                });
            }
            FileRequest::Query(path, PathQuery::Contents) => self.read_whole_file(ticket, path),
            FileRequest::Query(path, PathQuery::Status { follows_link }) => self
                .reply_from_thread(ticket, move || {
                    paths::status(&if follows_link { path.metadata() } else { path.symlink_metadata() }?)
                }),
            FileRequest::Query(path, PathQuery::Listing) => {
                self.reply_from_thread(ticket, move || paths::list(&path))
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

    fn read_whole_file(&mut self, ticket: Ticket, path: PathBuf) {
        if self.files.own_calls(self.counters.turns).bytes < OWN_BYTES_MAX
            && let Some(bytes) = { self.files.table.known_paths.borrow().read(&path, self.now.at) }
        {
            self.files.own_calls.bytes += bytes.len();
            return self.reply_from_core(ticket, FileReply::Bytes(bytes));
        }
        self.call_on_thread(ticket, move || {
            known_paths::read_blocking(&path)
                .map(|(bytes, volume)| FileOutcome::Contents(bytes, path, volume))
        });
    }

    fn access_file(&mut self, ticket: Ticket, id: FileId, access: FileAccess) {
        let open =
            self.files.table.open.borrow().get(&id).expect("a service accesses only open files").clone();
        let fd = open.file.as_raw_fd();
        // A request for a FIFO or a terminal might never complete. In the ring, it would keep the core from exiting.
        let has_offsets = open.kind.is_file() || open.kind.is_block_device();
        if matches!(access, FileAccess::Read { .. } | FileAccess::Blocks { .. })
            && open.is_nonblocking.load(Ordering::Relaxed)
        {
            open.is_nonblocking.store(false, Ordering::Relaxed);
            if let Err(error) = paths::set_status_flags(&open.file, 0) {
                return self.file_call_returned(ticket, Err(error));
            }
        }
        match access {
            FileAccess::Read { length, mut buffer, .. } if !has_offsets => {
                self.reply_from_thread(ticket, move || {
                    let start = buffer.len();
                    buffer.resize(start + length, 0);
                    let count = retry_interrupted(|| (&open.file).read(&mut buffer[start..]))?;
                    buffer.truncate(start + count);
                    Ok(FileReply::Bytes(buffer))
                })
            }
            FileAccess::Write { bytes, .. } if !has_offsets => self.reply_from_thread(ticket, move || {
                (&open.file).write_all(&bytes).map(|()| FileReply::Written(bytes.len()))
            }),
            FileAccess::Read { offset, length, mut buffer } => {
                buffer.reserve(length);
                let into = buffer.spare_capacity_mut().as_mut_ptr().cast();
                let tag = self.files.hold(ticket, open, Memory::Read(buffer));
                // SAFETY: `length` bytes are reserved. `Files` holds the buffer until the completion, and leaks it if dropped earlier.
                unsafe { self.ring.read_at(fd, into, length, offset, tag) };
            }
            FileAccess::Write { offset, bytes } if open.is_appending => {
                self.write_file_parts(ticket, open, offset, vec![bytes])
            }
            FileAccess::WriteParts { offset, parts } => self.write_file_parts(ticket, open, offset, parts),
            FileAccess::Blocks { is_write, offset, mut buffer, range } => {
                let part = &raw mut buffer.bytes_mut()[range];
                let is_append = is_write && open.is_appending;
                let vectors = Vec::from_iter(
                    is_append.then(|| libc::iovec { iov_base: part.cast(), iov_len: part.len() }),
                );
                let list = &raw const vectors[..];
                let tag = self.files.hold(ticket, open, Memory::Blocks { buffer, _vectors: vectors });
                // SAFETY: `Files` holds the buffer and the list until the completion, and leaks them if dropped earlier.
                unsafe {
                    if is_append {
                        self.ring.write_parts_at(fd, &*list, offset, true, tag);
                    } else if is_write {
                        self.ring.write_at(fd, &*part, offset, false, tag);
                    } else {
                        self.ring.read_at(fd, part.cast(), part.len(), offset, tag);
                    }
                }
            }
            FileAccess::Write { offset, bytes } => {
                let tag = self.files.hold(ticket, open, Memory::Write { _bytes: bytes.clone() });
                // SAFETY: clones of a blob share their bytes. `Files` holds one until the completion, and leaks it if dropped earlier.
                unsafe { self.ring.write_at(fd, &bytes, offset, false, tag) };
            }
            FileAccess::Sync { is_data } => {
                let tag = self.files.hold(ticket, open, Memory::None);
                self.ring.sync(fd, is_data, tag);
            }
            FileAccess::Status => match open.volume.map(|_| paths::status(&open.file.metadata()?)) {
                Some(Ok(reply)) => self.reply_from_core(ticket, reply),
                Some(Err(_)) | None => {
                    self.reply_from_thread(ticket, move || paths::status(&open.file.metadata()?))
                }
            },
            FileAccess::SetLength(length) => self.change_on_thread(ticket, move || open.file.set_len(length)),
            FileAccess::Allocate(length) => self.change_on_thread(ticket, move || {
                retry_interrupted(|| allocate(&open.file, libc::FALLOC_FL_KEEP_SIZE, 0..length))
            }),
            FileAccess::PunchHole(range) => self.change_on_thread(ticket, move || {
                let mode = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
                retry_interrupted(|| allocate(&open.file, mode, range.clone()))
            }),
            FileAccess::TryLock(lock) => {
                open.may_be_locked.store(true, Ordering::Relaxed);
                self.change_on_thread(ticket, move || open.try_lock(lock));
            }
        }
    }

    fn write_file_parts(&mut self, ticket: Ticket, open: Arc<OpenFile>, offset: u64, parts: Vec<Blob>) {
        let (fd, is_append) = (open.file.as_raw_fd(), open.is_appending);
        let vector =
            |part: &Blob| libc::iovec { iov_base: part.as_ptr().cast_mut().cast(), iov_len: part.len() };
        let vectors = Vec::from_iter(parts.iter().map(vector));
        let list = &raw const vectors[..];
        let tag = self.files.hold(ticket, open, Memory::Parts { _parts: parts, _vectors: vectors });
        // SAFETY: `Files` holds the list and its bytes until the completion, and leaks them if dropped earlier.
        unsafe { self.ring.write_parts_at(fd, &*list, offset, is_append, tag) };
    }

    pub(crate) fn file_request_completed(&mut self, index: u32, result: i32) {
        let requests = &mut self.files.in_ring;
        let request =
            requests.key_at(index).and_then(|key| requests.remove(key)).expect("a request completes once");
        let reply = match (usize::try_from(result), request.memory) {
            (Ok(count), Memory::Read(mut buffer)) => {
                assert!(
                    count <= buffer.capacity() - buffer.len(),
                    "the kernel wrote past the end of the buffer"
                );
                // SAFETY: the kernel has initialised `count` bytes after the old length.
                unsafe { buffer.set_len(buffer.len() + count) };
                Ok(FileReply::Bytes(buffer))
            }
            (Ok(count), Memory::Blocks { buffer, .. }) => Ok(FileReply::Blocks(buffer, count)),
            (Ok(count), Memory::Write { .. } | Memory::Parts { .. } | Memory::None) => {
                Ok(FileReply::Written(count))
            }
            (Err(_), _) => Err(io::Error::from_raw_os_error(-result)),
        };
        self.pending.push_back(PendingEvent::File(request.ticket, reply));
    }

    fn reply_from_core(&mut self, ticket: Ticket, reply: FileReply) {
        let calls = self.files.own_calls(self.counters.turns);
        calls.count += 1;
        if calls.count <= OWN_CALLS_MAX && calls.bytes < OWN_BYTES_MAX {
            self.pending.push_back(PendingEvent::File(ticket, Ok(reply)));
        } else {
            self.channels
                .handles()
                .command(self.shard.core, CoreCommand::File(ticket, Ok(FileOutcome::Reply(reply))));
        }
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
            FileOutcome::Opened(id, path, file) => {
                if file.is_read_only {
                    self.files.table.known_paths.borrow_mut().update(path, file.volume);
                }
                FileReply::Opened(paths::kind_of(file.kind), self.files.table.insert(id, file))
            }
            FileOutcome::Contents(bytes, path, volume) => {
                self.files.table.known_paths.borrow_mut().update(path, volume);
                FileReply::Bytes(bytes)
            }
            FileOutcome::Reply(reply) => reply,
        });
        self.pending.push_back(PendingEvent::File(ticket, reply));
    }
}

fn retry_interrupted<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
