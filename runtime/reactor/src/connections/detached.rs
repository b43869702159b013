//! A connection that belongs to no core, because it is being [transferred](super::transfer).

use super::connection::{Connection, Delivery, Kind, Owner, ReadHalf, ResetState, State, WriteHalf};
use super::descriptor::Descriptor;
use super::input_buffer::UnconsumedInput;
use super::output_buffer::OutputBuffer;
use super::tls_layer::TlsLayer;
use crate::listeners::policy::AddressPermit;
use crate::tls::Stream;
use machine::{Address, Instant, Parcel};

/// The event with which the target's service learns of a connection.
pub(crate) enum Arrival {
    /// `on_open`, with this address of the peer.
    Open(Address),
    /// `on_transfer`, with this state of the service.
    Transfer(Parcel),
}

/// A connection on its way to another core.
pub(crate) struct Transfer {
    pub(super) arrival: Arrival,
    /// `None` if the connection has ended since the service requested the transfer.
    pub(super) detached: Option<Detached>,
}

/// The parts of a [`Connection`] that do not depend on its core.
pub(super) struct Detached {
    fd: Descriptor,
    os_error: Option<i32>,
    input: UnconsumedInput,
    output: OutputBuffer,
    /// The stream, the output that it has yet to encrypt, and whether it has sent `close_notify`.
    tls: Option<(Box<dyn Stream + Send>, OutputBuffer, bool)>,
    permit: Option<Box<AddressPermit>>,
    read_half: ReadHalf,
    write_half: WriteHalf,
    pub(super) reset: ResetState,
    is_over_high: bool,
    is_accepted: bool,
    has_short_queue: bool,
    /// The bytes that the service has charged to the buffer budget, if the connection counts towards it.
    pub(super) service_bytes: Option<usize>,
    has_rx_timestamps: bool,
    sent_at: Option<Instant>,
    sent_bytes: u64,
}

impl Detached {
    pub(super) fn of(conn: Connection) -> Option<Self> {
        debug_assert_eq!(conn.mark, 0, "the other core would not know of the mark");
        let tls = match conn.tls {
            Some(tls) => Some((tls.stream.into_send()?, tls.plaintext, tls.has_sent_close)),
            None => None,
        };
        Some(Self {
            fd: conn.fd?,
            os_error: conn.os_error,
            input: conn.input,
            output: conn.output,
            tls,
            permit: conn._permit,
            read_half: conn.read_half,
            write_half: conn.write_half,
            reset: conn.reset,
            is_over_high: conn.is_over_high,
            is_accepted: conn.is_accepted,
            has_short_queue: conn.has_short_queue,
            service_bytes: conn.charge.map(|charge| charge.service_bytes),
            has_rx_timestamps: conn.has_rx_timestamps,
            sent_at: conn.sent_at,
            sent_bytes: conn.sent_bytes,
        })
    }

    pub(super) fn into_connection(self) -> Connection {
        Connection {
            delivery: Delivery::Resuming,
            read_half: self.read_half,
            write_half: self.write_half,
            reset: self.reset,
            os_error: self.os_error,
            input: self.input,
            output: self.output,
            tls: self
                .tls
                .map(|(stream, plaintext, is_closed)| TlsLayer::established(stream, plaintext, is_closed)),
            _permit: self.permit,
            is_over_high: self.is_over_high,
            is_accepted: self.is_accepted,
            has_short_queue: self.has_short_queue,
            has_rx_timestamps: self.has_rx_timestamps,
            sent_at: self.sent_at,
            sent_bytes: self.sent_bytes,
            ..Connection::new(Some(self.fd), Kind::Socket, Owner::Service, State::Open)
        }
    }
}
