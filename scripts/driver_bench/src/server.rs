//! The server. It does not parse its input. It counts each `*` byte, which starts a RESP array, as one request, and sends the same reply to
//! every request.

use crate::pool::Pool;
use crate::ring::{ACCEPT, INDEX_MASK, RECEIVE, Ring, SEND};
use crate::variant::{Receive, Send, Variant};
use io_uring::{cqueue, opcode, squeue, types};
use socket2::{Domain, Socket, Type};
use std::net::SocketAddr;
use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

/// A 32-byte value, encoded in RESP.
pub(crate) const ANSWER: &[u8] = b"$32\r\n0123456789abcdef0123456789abcdef\r\n";
/// The size of the connection table, which is indexed by descriptor. It must exceed the open file limit.
const CONNECTIONS_MAX: usize = 32_768;
/// The number of registered file slots. It must be below the open file limit.
const FILES: u32 = 10_000;

const FULL: &str = "the send buffer is full, although the client should wait for replies";

/// A running server. It exits once `is_over` is set and its last connection has closed.
pub(crate) struct Running {
    pub(crate) address: SocketAddr,
    pub(crate) thread: JoinHandle<()>,
    pub(crate) is_over: Arc<AtomicBool>,
}

/// Starts the server on a thread pinned to `core`.
pub(crate) fn start(variant: Variant, core: usize) -> Running {
    let listener = Socket::new(Domain::IPV4, Type::STREAM, None).expect("failed to create a socket");
    listener.set_tcp_nodelay(true).expect("failed to set TCP_NODELAY");
    listener.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).expect("bind failed");
    listener.listen(4096).expect("listen failed");
    let address = listener
        .local_addr()
        .ok()
        .and_then(|address| address.as_socket())
        .expect("the listener has no local address");
    let is_over = Arc::new(AtomicBool::new(false));
    let stop = Arc::clone(&is_over);
    let serve = move || {
        assert!(
            core_affinity::set_for_current(core_affinity::CoreId { id: core }),
            "cannot pin to core {core}"
        );
        Server::new(variant, listener).serve(&stop);
    };
    Running { address, thread: std::thread::spawn(serve), is_over }
}

/// A connection.
#[derive(Default)]
struct Connection {
    is_open: bool,
    /// Replies that have not been submitted yet. `in_flight` holds the replies of a send that has not completed.
    pending: Vec<u8>,
    in_flight: Vec<u8>,
    is_listed: bool,
}

struct Server {
    variant: Variant,
    listener: Socket,
    // The ring must be dropped before the buffers that it writes into.
    ring: Ring,
    pool: Pool,
    connections: Vec<Connection>,
    open: usize,
    /// The connections with pending replies.
    listed: Vec<usize>,
}

impl Server {
    fn new(variant: Variant, listener: Socket) -> Self {
        let ring = Ring::new(variant.setup).expect("failed to create the ring");
        let incremental = variant.receive == Receive::Incremental;
        let pool = Pool::new(&ring.uring, variant.buffers, variant.buffer, incremental)
            .expect("failed to register the provided buffers");
        if variant.send == Send::EntryOfRegistered {
            ring.uring.submitter().register_files_sparse(FILES).expect("failed to register the file slots");
        }
        let connections = (0..CONNECTIONS_MAX).map(|_| Connection::default()).collect();
        Self { variant, listener, ring, pool, connections, open: 0, listed: Vec::new() }
    }

    fn serve(mut self, is_over: &AtomicBool) {
        self.accept();
        let mut taken = Vec::new();
        loop {
            let wait = usize::from(!self.ring.has_more());
            self.ring.submit(wait);
            self.ring.take(self.variant.batch, &mut taken);
            for entry in &taken {
                self.completed(entry);
            }
            for index in std::mem::take(&mut self.listed) {
                self.send(index);
            }
            self.pool.publish();
            if self.open == 0 && is_over.load(Ordering::Acquire) {
                return;
            }
        }
    }

    fn accept(&mut self) {
        let listener = types::Fd(self.listener.as_raw_fd());
        let registered = self.variant.send == Send::EntryOfRegistered;
        let entry = opcode::AcceptMulti::new(listener).allocate_file_index(registered).build();
        self.ring.push(&entry.user_data(ACCEPT));
    }

    fn receive(&mut self, index: usize) {
        // With registered files, `index` is a slot in the file table instead of a descriptor.
        let registered = match self.variant.send {
            Send::EntryOfRegistered => squeue::Flags::FIXED_FILE,
            _ => squeue::Flags::empty(),
        };
        let from = types::Fd(index as RawFd);
        let entry = match self.variant.receive {
            Receive::Multishot | Receive::Incremental => {
                opcode::RecvMulti::new(from, 0).build().flags(registered)
            }
            Receive::Bundle => opcode::RecvMultiBundle::new(from, 0).build().flags(registered),
            Receive::OneShot => {
                let entry = opcode::Recv::new(from, std::ptr::null_mut(), 0).buf_group(0).build();
                entry.flags(registered | squeue::Flags::BUFFER_SELECT)
            }
        };
        self.ring.push(&entry.user_data(RECEIVE | index as u64));
    }

    fn completed(&mut self, entry: &cqueue::Entry) {
        let index = (entry.user_data() & INDEX_MASK) as usize;
        match entry.user_data() & !INDEX_MASK {
            ACCEPT => {
                let slot = usize::try_from(entry.result()).expect("accept failed");
                self.connections[slot] = Connection { is_open: true, ..Connection::default() };
                self.open += 1;
                self.receive(slot);
                if !cqueue::more(entry.flags()) {
                    self.accept();
                }
            }
            RECEIVE => self.received(index, entry),
            _ => {
                let connection = &mut self.connections[index];
                if entry.result() < 0 {
                    return self.close(index);
                }
                assert!(entry.result() == connection.in_flight.len() as i32, "{FULL}");
                connection.in_flight.clear();
                self.schedule_send(index);
            }
        }
    }

    fn received(&mut self, index: usize, entry: &cqueue::Entry) {
        let length = entry.result();
        if length == -libc::ENOBUFS {
            // All buffers are in use. Publish the buffers that the current completions have freed, and retry.
            self.pool.publish();
            self.receive(index);
            return;
        }
        let buffer = cqueue::buffer_select(entry.flags());
        if length <= 0 {
            buffer.into_iter().for_each(|number| self.pool.give(number));
            self.close(index);
            return;
        }
        let (length, number) = (length as usize, buffer.expect("the completion has no buffer"));
        match self.variant.receive {
            Receive::Bundle => {
                for (number, length) in self.pool.bundle(number, length) {
                    self.answer(index, number, length);
                    self.pool.give(number);
                }
            }
            Receive::Incremental if cqueue::buffer_more(entry.flags()) => {
                self.answer(index, number, length);
                self.pool.use_up(number, length);
            }
            _ => {
                self.answer(index, number, length);
                self.pool.give(number);
            }
        }
        match self.variant.send {
            Send::AtOnce => self.send(index),
            _ => self.schedule_send(index),
        }
        if !cqueue::more(entry.flags()) {
            self.receive(index);
        }
    }

    fn answer(&mut self, index: usize, number: u16, length: usize) {
        let requests = self.pool.piece(number, length).iter().filter(|byte| **byte == b'*').count();
        for _ in 0..requests {
            self.connections[index].pending.extend_from_slice(ANSWER);
        }
    }

    fn schedule_send(&mut self, index: usize) {
        let connection = &mut self.connections[index];
        if !connection.is_listed && !connection.pending.is_empty() {
            connection.is_listed = true;
            self.listed.push(index);
        }
    }

    fn send(&mut self, index: usize) {
        let connection = &mut self.connections[index];
        connection.is_listed = false;
        if !connection.is_open || connection.pending.is_empty() || !connection.in_flight.is_empty() {
            return;
        }
        match self.variant.send {
            Send::Direct | Send::AtOnce => {
                let flags = libc::MSG_NOSIGNAL | libc::MSG_DONTWAIT;
                // SAFETY: the buffer is valid for the duration of the call.
                let sent = unsafe {
                    libc::send(
                        index as RawFd,
                        connection.pending.as_ptr().cast(),
                        connection.pending.len(),
                        flags,
                    )
                };
                if sent < 0 {
                    // The client has finished and closed the connection.
                    return self.close(index);
                }
                assert!(sent == connection.pending.len() as isize, "{FULL}");
                connection.pending.clear();
            }
            Send::Entry | Send::EntryOfRegistered => {
                std::mem::swap(&mut connection.pending, &mut connection.in_flight);
                let (start, length) = (connection.in_flight.as_ptr(), connection.in_flight.len() as u32);
                let entry = match self.variant.send {
                    Send::EntryOfRegistered => opcode::Send::new(types::Fixed(index as u32), start, length),
                    _ => opcode::Send::new(types::Fd(index as RawFd), start, length),
                };
                let entry = entry.flags(libc::MSG_NOSIGNAL | libc::MSG_WAITALL).build();
                self.ring.push(&entry.user_data(SEND | index as u64));
            }
        }
    }

    fn close(&mut self, index: usize) {
        if !std::mem::take(&mut self.connections[index].is_open) {
            return;
        }
        self.open -= 1;
        match self.variant.send {
            Send::EntryOfRegistered => {
                let entry = opcode::Close::new(types::Fixed(index as u32)).build();
                self.ring.push(&entry.flags(squeue::Flags::SKIP_SUCCESS));
            }
            _ => {
                // SAFETY: this server owns the descriptor and does not use it again.
                unsafe { libc::close(index as RawFd) };
            }
        }
    }
}
