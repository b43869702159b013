//! One connection: the states it can be in, and which requests the kernel still holds for it.

use super::input_buffer::UnconsumedInput;
use super::output_buffer::OutputBuffer;
use super::socket::tcp_info;
use machine::address_race::AddressRace;
use machine::id::Key;
use machine::{Closing, Instant, Progress};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

/// Who receives its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    Service,
    Cluster,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Socket,
    /// A standard stream of a child: polled, then read or written.
    Pipe,
}

pub(super) enum State {
    Connecting,
    Open,
    /// It is gone, and the event that tells its owner is queued.
    Disconnected,
    /// The service has closed it: what waits is sent, then the FIN.
    Flushing(Closing),
    /// The FIN is sent; what still arrives is dropped for a while.
    Lingering(Closing),
    /// Over: its slot only waits for the kernel to complete the last request.
    Dead,
}

/// What the kernel was asked to bring.
pub(super) enum Receive {
    Nothing,
    /// Whatever arrives, in provided buffers; of a pipe, only that it can be read.
    Anything,
    /// The same, and it was asked to end.
    Cancelled,
    /// The rest of a large value. The kernel writes to this buffer, so it is nobody else's until the completion.
    Large(Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    Running,
    Paused,
    /// No longer paused, and the event that delivers what arrived meanwhile is queued.
    Resuming,
}

/// How far the other side has closed its half.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadHalf {
    Open,
    /// Its FIN came. The owner is told once everything before it is delivered.
    Closed,
    Reported,
}

/// How far this side has closed its half.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteHalf {
    Open,
    /// The FIN follows what waits.
    Closing,
    Closed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendRoom {
    Free,
    /// There is room, and a poll from when there was none goes on.
    FreeAndPolled,
    /// There is none, and a poll will tell when there is.
    Full,
}

pub(super) struct Connection {
    /// None until a dial has succeeded.
    pub(super) fd: Option<OwnedFd>,
    pub(super) kind: Kind,
    pub(super) owner: Owner,
    pub(super) state: State,
    pub(super) receive: Receive,
    pub(super) delivery: Delivery,
    pub(super) read_half: ReadHalf,
    pub(super) write_half: WriteHalf,
    pub(super) send_room: SendRoom,
    pub(super) input: UnconsumedInput,
    pub(super) output: OutputBuffer,
    /// It is on the list of those to be flushed.
    pub(super) is_dirty: bool,
    /// So much waited that the service is told when there is room again.
    pub(super) is_over_high: bool,
    /// A poll for errors is outstanding, as it was not read.
    pub(super) is_hangup_polled: bool,
    pub(super) has_rx_timestamps: bool,
    pub(super) sent_at: Option<Instant>,
    pub(super) sent_bytes: u64,
    /// The attempts of its dial that are in flight.
    pub(super) attempts: Vec<Key>,
    /// The addresses of the name that is being dialled.
    pub(super) race: Option<Box<AddressRace>>,
}

impl Connection {
    pub(super) fn new(fd: Option<OwnedFd>, kind: Kind, owner: Owner, state: State) -> Self {
        Self {
            fd,
            kind,
            owner,
            state,
            receive: Receive::Nothing,
            delivery: Delivery::Running,
            read_half: ReadHalf::Open,
            write_half: WriteHalf::Open,
            send_room: SendRoom::Free,
            input: UnconsumedInput::default(),
            output: OutputBuffer::default(),
            is_dirty: false,
            is_over_high: false,
            is_hangup_polled: false,
            has_rx_timestamps: false,
            sent_at: None,
            sent_bytes: 0,
            attempts: Vec::new(),
            race: None,
        }
    }

    pub(super) fn raw(&self) -> RawFd {
        self.fd.as_ref().map_or(-1, AsRawFd::as_raw_fd)
    }

    /// Whether its owner may still use it.
    pub(super) fn is_usable(&self) -> bool {
        matches!(self.state, State::Connecting | State::Open)
    }

    /// Whether its owner has neither closed it nor been told of its end.
    pub(super) fn is_known(&self) -> bool {
        matches!(self.state, State::Connecting | State::Open | State::Disconnected)
    }

    pub(super) fn is_dead(&self) -> bool {
        matches!(self.state, State::Dead)
    }

    pub(super) fn has_requests(&self) -> bool {
        !matches!(self.receive, Receive::Nothing)
            || self.send_room != SendRoom::Free
            || self.is_hangup_polled
            || !self.attempts.is_empty()
    }

    pub(super) fn wants_input(&self) -> bool {
        match self.state {
            State::Open => self.delivery != Delivery::Paused && self.read_half == ReadHalf::Open,
            // It is dropped, but a client that sends everything before it reads must be able to.
            State::Flushing(_) | State::Lingering(_) => {
                self.kind == Kind::Socket && self.read_half == ReadHalf::Open
            }
            State::Connecting | State::Disconnected | State::Dead => false,
        }
    }

    pub(super) fn can_send(&self) -> bool {
        matches!(self.state, State::Open | State::Flushing(_))
    }

    /// Whether nothing follows from all of its output being sent.
    pub(super) fn is_plainly_open(&self) -> bool {
        matches!(self.state, State::Open) && self.write_half == WriteHalf::Open && !self.is_over_high
    }

    pub(super) fn progress(&self) -> Progress {
        let receiving = if let Receive::Large(bytes) = &self.receive { bytes.len() } else { 0 };
        let unread = self.input.len() + receiving;
        let is_sent = self.output.waiting() == 0;
        match (self.kind, tcp_info(self.raw())) {
            (Kind::Socket, Some(info)) if info.tcpi_state == TCP_CLOSE => {
                Progress { unread, ..Progress::NONE }
            }
            (Kind::Socket, Some(info)) => Progress {
                is_delivered: is_sent && info.tcpi_unacked == 0 && info.tcpi_notsent_bytes == 0,
                taken: info.tcpi_bytes_acked,
                unread,
            },
            // What a pipe or a socket of this machine has taken is with the reader.
            (Kind::Socket | Kind::Pipe, _) => {
                Progress { is_delivered: is_sent, taken: self.sent_bytes, unread }
            }
        }
    }
}

/// The state of a TCP connection that is over, whoever ended it (Linux, net/tcp_states.h).
const TCP_CLOSE: u8 = 7;
