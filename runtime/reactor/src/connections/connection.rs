//! The state of one connection, including its io_uring requests that have not completed yet.

use super::descriptor::Descriptor;
use super::input_buffer::UnconsumedInput;
use super::output_buffer::OutputBuffer;
use super::socket::tcp_info;
use super::streaming::Streaming;
use super::tls_layer::{Handshake, TlsLayer};
use crate::listeners::policy::AddressPermit;
use machine::address_race::AddressRace;
use machine::buffer_budget::Charge;
use machine::direct_io::ReadMode;
use machine::id::Key;
use machine::{BufferPressure, Closing, ConnId, DisconnectReason, Instant, Progress};
use socket2::SockAddr;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResetState {
    /// A reset would end the connection.
    Fatal,
    Tolerated,
    /// The peer has reset the connection. Every send fails, which discards the output.
    Received,
}

/// A connect request to one address. It lives until the kernel completes it.
pub(super) struct Attempt {
    pub(super) conn: ConnId,
    pub(super) socket: OwnedFd,
    /// Boxed, because the kernel reads it through a pointer.
    pub(super) to: Box<SockAddr>,
    /// The descriptor to which `to` refers, for a Unix socket.
    pub(super) _socket_file: Option<std::fs::File>,
    pub(super) has_rx_timestamps: bool,
}

/// The state that only a dial needs.
#[derive(Default)]
pub(super) struct Dialling {
    /// The connect attempts that are in flight.
    pub(super) attempts: Vec<Key>,
    /// The candidate addresses, until one of them has accepted.
    pub(super) race: Option<AddressRace>,
}

/// The recipient of a connection's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    Service,
    Cluster,
    /// The connection was accepted, but the service does not receive it before its preamble and its TLS handshake are complete.
    Listener,
    /// The service has given the connection to another core, but the connection has not left yet. It has no events.
    Transfer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Socket,
    /// A standard stream of a child process. io_uring only polls the pipe for readiness. Ordinary system calls then
    /// read or write it.
    Pipe,
}

pub(super) enum State {
    Connecting,
    Open,
    /// The connection has ended, and the event that notifies its owner is queued.
    Disconnected,
    /// The service has closed the connection. Queued output is being sent, and the FIN follows.
    Flushing(Box<Closing>),
    /// The FIN has been sent. Further input is discarded for a limited time.
    Lingering(Box<Closing>),
    /// The connection is finished. It stays in the table until the kernel has completed its last io_uring request.
    Dead,
}

/// The receive request that is in flight.
pub(super) enum Receive {
    Nothing,
    /// A receive into the core's shared receive buffers.
    Anything,
    /// A poll for readability, after which the core or a task reads.
    Poll,
    /// An `Anything` or `Poll` request that is being cancelled.
    Cancelled,
    /// A receive of the rest of a large value. The kernel owns the buffer until the request completes.
    Large(Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    Running,
    Paused,
    /// The connection has been resumed, and the event that delivers its buffered input is queued.
    Resuming,
}

/// Whether the peer has closed its sending side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadHalf {
    Open,
    /// The peer's FIN has arrived. The owner is notified after all earlier input has been delivered.
    Closed,
    Reported,
}

/// Whether we have closed our sending side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteHalf {
    Open,
    /// The FIN will be sent after the queued output.
    Closing,
    Closed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendRoom {
    Free,
    /// The socket is writable. The multishot poll that was started when the send buffer was full is still active.
    FreeAndPolled,
    /// The send buffer is full, and a poll is waiting for space.
    Full,
}

/// An idle connection pays for every field, so state that is rare or short-lived is boxed.
pub(super) struct Connection {
    /// The descriptor. For a dialled connection, it is `None` until the dial succeeds.
    pub(super) fd: Option<Descriptor>,
    pub(super) kind: Kind,
    pub(super) owner: Owner,
    pub(super) state: State,
    pub(super) receive: Receive,
    pub(super) read_mode: ReadMode,
    /// The socket's `SO_RCVLOWAT`, or 0 for the default. Only a waiting task may have a mark.
    pub(super) mark: u32,
    pub(super) streaming: Streaming,
    /// Whether the latest receive found no buffer, so that input may be waiting in the socket.
    pub(super) was_starved: bool,
    /// An error of the socket, which is reported once the waiting input has been delivered.
    pub(super) failure: Option<DisconnectReason>,
    /// The error number of the socket, or of the latest connect attempt.
    pub(super) os_error: Option<i32>,
    pub(super) reset: ResetState,
    pub(super) delivery: Delivery,
    pub(super) read_half: ReadHalf,
    pub(super) write_half: WriteHalf,
    pub(super) send_room: SendRoom,
    pub(super) input: UnconsumedInput,
    /// The bytes for the socket, which are encrypted if the connection uses TLS.
    pub(super) output: OutputBuffer,
    pub(super) tls: Option<Box<TlsLayer>>,
    /// Whether the preamble is incomplete, or the `HandshakeDone` event is still queued. Input must not be delivered before that event.
    pub(super) is_opening: bool,
    /// While this permit exists, the connection counts towards the limit on connections from its client's address.
    pub(super) _permit: Option<Box<AddressPermit>>,
    /// Whether the connection is on the list of connections to flush.
    pub(super) is_dirty: bool,
    /// Whether the unsent output has reached the high-water mark. If so, the service must be notified when the output
    /// has drained.
    pub(super) is_over_high: bool,
    /// Whether the connection is not writable because of pressure on the buffer budget, or because a relay waits for it. This
    /// implies `is_over_high`.
    pub(super) is_throttled: bool,
    /// Whether the peer is a client, which may be reset to keep the buffer budget.
    pub(super) is_accepted: bool,
    /// `None` if the connection does not count towards the buffer budget.
    pub(super) charge: Option<Charge>,
    /// Whether a poll for errors is in flight. While the connection is not being read, this poll detects that the peer
    /// has disappeared.
    pub(super) is_hangup_polled: bool,
    pub(super) has_rx_timestamps: bool,
    /// Whether the socket has been prepared for sendfile(2).
    pub(super) sends_files: bool,
    /// Whether the socket has been prepared for splice(2).
    pub(super) is_nonblocking: bool,
    /// Whether the kernel's limit on unsent bytes has been lowered, because of pressure on the buffer budget.
    pub(super) has_short_queue: bool,
    /// Whether that limit has been lifted, because a flush had to wait.
    pub(super) has_long_queue: bool,
    /// The number of the latest period in which a task has sent, and the low bits of `sent_bytes` at its start.
    pub(super) send_period: (u32, u32),
    /// Whether a task waits until the kernel has all output.
    pub(super) awaits_flush: bool,
    /// Whether the next `on_writable` is due only when no output is left. This implies `is_over_high`.
    pub(super) awaits_drain: bool,
    pub(super) sent_at: Option<Instant>,
    pub(super) sent_bytes: u64,
    /// It outlives [`State::Connecting`] until the kernel has completed the cancelled attempts.
    pub(super) dialling: Option<Box<Dialling>>,
}

impl Connection {
    pub(super) fn new(fd: Option<Descriptor>, kind: Kind, owner: Owner, state: State) -> Self {
        Self {
            fd,
            kind,
            owner,
            state,
            receive: Receive::Nothing,
            read_mode: ReadMode::Runtime,
            mark: 0,
            streaming: Streaming::default(),
            was_starved: false,
            failure: None,
            os_error: None,
            reset: ResetState::Fatal,
            delivery: Delivery::Running,
            read_half: ReadHalf::Open,
            write_half: WriteHalf::Open,
            send_room: SendRoom::Free,
            input: UnconsumedInput::default(),
            output: OutputBuffer::default(),
            tls: None,
            is_opening: false,
            _permit: None,
            is_dirty: false,
            is_over_high: false,
            is_throttled: false,
            is_accepted: false,
            charge: None,
            is_hangup_polled: false,
            has_rx_timestamps: false,
            sends_files: false,
            is_nonblocking: false,
            has_short_queue: false,
            has_long_queue: false,
            send_period: (0, 0),
            awaits_flush: false,
            awaits_drain: false,
            sent_at: None,
            sent_bytes: 0,
            dialling: None,
        }
    }

    pub(super) fn raw(&self) -> RawFd {
        self.fd.as_ref().map_or(-1, AsRawFd::as_raw_fd)
    }

    pub(super) fn is_task_stream(&self) -> bool {
        self.fd.as_ref().is_some_and(Descriptor::is_shared)
    }

    /// Whether the owner may still use this connection.
    pub(super) fn is_usable(&self) -> bool {
        matches!(self.state, State::Connecting | State::Open)
    }

    /// Whether the connection still exists from its owner's point of view: the owner has not closed it, and has not
    /// been notified that it has ended.
    pub(super) fn is_known(&self) -> bool {
        matches!(self.state, State::Connecting | State::Open | State::Disconnected)
    }

    pub(super) fn is_dead(&self) -> bool {
        matches!(self.state, State::Dead)
    }

    pub(super) fn attempts(&self) -> &[Key] {
        self.dialling.as_ref().map_or(&[], |dialling| &dialling.attempts)
    }

    pub(super) fn race(&mut self) -> Option<&mut AddressRace> {
        self.dialling.as_mut()?.race.as_mut()
    }

    pub(super) fn set_race(&mut self, race: AddressRace) {
        self.dialling.get_or_insert_default().race = Some(race);
    }

    /// Forgets a completed attempt, and frees the state of the dial once nothing is left in it.
    pub(super) fn end_attempt(&mut self, attempt: Key, has_connected: bool) {
        let Some(dialling) = &mut self.dialling else { return };
        dialling.attempts.retain(|other| *other != attempt);
        if has_connected {
            dialling.race = None;
        }
        if dialling.attempts.is_empty() && dialling.race.is_none() {
            self.dialling = None;
        }
    }

    /// Returns the TLS handshake, if one is in progress.
    pub(super) fn handshake(&mut self) -> Option<&mut Handshake> {
        self.tls.as_mut()?.handshake.as_deref_mut()
    }

    pub(super) fn is_handshaking(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.handshake.is_some())
    }

    /// Whether input must be buffered instead of delivered.
    pub(super) fn holds_input(&self) -> bool {
        self.delivery == Delivery::Paused || self.is_opening
    }

    /// Returns the buffer to which the owner's writes are appended. With TLS, this is the buffer of unencrypted output.
    #[inline]
    pub(super) fn write_buffer(&mut self) -> &mut OutputBuffer {
        match &mut self.tls {
            Some(tls) => &mut tls.plaintext,
            None => &mut self.output,
        }
    }

    #[inline]
    pub(super) fn unsent_bytes(&self) -> usize {
        self.output.waiting() + self.tls.as_ref().map_or(0, |tls| tls.plaintext.waiting())
    }

    /// Whether the owner has closed the connection or its write side.
    pub(super) fn has_finished_writing(&self) -> bool {
        self.write_half != WriteHalf::Open || matches!(self.state, State::Flushing(_))
    }

    #[inline]
    pub(super) fn must_encrypt(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.has_output(self.has_finished_writing()))
    }

    pub(super) fn has_sendable_output(&self) -> bool {
        self.output.waiting() > 0 || self.must_encrypt()
    }

    pub(super) fn has_requests(&self) -> bool {
        !matches!(self.receive, Receive::Nothing)
            || self.send_room != SendRoom::Free
            || self.is_hangup_polled
            || !self.attempts().is_empty()
    }

    pub(super) fn wants_input(&self) -> bool {
        match self.state {
            State::Open => {
                let handshake = self.tls.as_ref().and_then(|tls| tls.handshake.as_deref());
                handshake.map_or(self.delivery != Delivery::Paused, Handshake::wants_input)
                    && self.read_half == ReadHalf::Open
                    && self.read_mode == ReadMode::Runtime
            }
            // Keep reading and discard the input. Otherwise a client that sends its whole request before it reads would
            // block and never read our output.
            State::Flushing(_) | State::Lingering(_) => {
                self.kind == Kind::Socket && self.read_half == ReadHalf::Open
            }
            State::Connecting | State::Disconnected | State::Dead => false,
        }
    }

    /// Whether the core polls for input and reads it itself.
    #[inline]
    pub(super) fn is_polled(&self, pressure: BufferPressure) -> bool {
        self.kind == Kind::Pipe
            || (self.streaming.is_active && self.input.large.is_none() && pressure == BufferPressure::Low)
    }

    pub(super) fn has_waiting_reader(&self) -> bool {
        self.read_mode == ReadMode::WaitingTask
            && matches!(
                (&self.state, self.owner, self.read_half),
                (State::Open, Owner::Service, ReadHalf::Open)
            )
    }

    pub(super) fn can_send(&self) -> bool {
        matches!(self.state, State::Open | State::Flushing(_))
    }

    pub(super) fn can_send_now(&self) -> bool {
        self.can_send() && self.send_room != SendRoom::Full
    }

    /// Whether nothing else has to be done once the output has been sent. Returns false if, for example, a FIN must
    /// follow or `on_writable` must be called.
    pub(super) fn needs_nothing_after_flush(&self) -> bool {
        matches!(self.state, State::Open)
            && self.write_half == WriteHalf::Open
            && !self.is_over_high
            && !self.must_encrypt()
    }

    pub(super) fn progress(&self) -> Progress {
        let receiving = if let Receive::Large(bytes) = &self.receive { bytes.len() } else { 0 };
        let encrypted = self.tls.as_ref().map_or(0, |tls| tls.stream.buffered_bytes());
        let unread = self.input.len() + receiving + encrypted;
        let is_sent = self.unsent_bytes() == 0 && !self.must_encrypt();
        match (self.kind, tcp_info(self.raw())) {
            (Kind::Socket, Some(info)) if info.tcpi_state == TCP_CLOSE => {
                Progress { unread, ..Progress::NONE }
            }
            (Kind::Socket, Some(info)) if info.tcpi_segs_in != 0 || info.tcpi_segs_out != 0 => Progress {
                is_delivered: is_sent && info.tcpi_unacked == 0 && info.tcpi_notsent_bytes == 0,
                taken: info.tcpi_bytes_acked,
                unread,
            },
            // Bytes written to a pipe or a Unix socket count as delivered. So do those of gVisor's sockets, whose counters stay 0.
            (Kind::Socket | Kind::Pipe, _) => {
                Progress { is_delivered: is_sent, taken: self.sent_bytes, unread }
            }
        }
    }

    /// Whether all output has been sent, but the peer has stopped answering. The kernel keeps retransmitting after the process has exited.
    pub(super) fn has_peer_vanished(&self) -> bool {
        self.unsent_bytes() == 0
            && !self.must_encrypt()
            && tcp_info(self.raw())
                .is_some_and(|info| info.tcpi_notsent_bytes == 0 && info.tcpi_retransmits >= VANISHED_AFTER)
    }
}

/// A peer has vanished after this many retransmission timeouts in a row, which take at least 3 s.
const VANISHED_AFTER: u8 = 4;

/// The TCP state of a connection that either side has ended (Linux, net/tcp_states.h).
const TCP_CLOSE: u8 = 7;
