//! Event durations, for services that report slow operations to their users.
//!
//! A service never reads a clock, and all events of a turn share one timestamp. A service therefore cannot time its own
//! events. The runtime measures their durations instead, and reports them to `on_event_timed`.

use core::time::Duration;

/// The kind of an event. Each variant lists the service methods that handle it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Event {
    /// `on_timer`.
    Timer,
    /// `on_reload`, `on_shutdown` and the hot upgrade events.
    Order,
    /// `on_message`, `on_message_with_blob` and `on_parcel`.
    Peer,
    /// `on_open`.
    Open,
    /// `on_bytes`.
    Bytes,
    /// `on_writable`.
    Room,
    /// `on_close`.
    End,
    /// `on_link`.
    Link,
    /// `on_storage` and `on_blob_store`.
    Stored,
    /// `on_child`.
    Child,
    /// `on_listen`.
    Listen,
    /// `on_metrics`, `on_resolved` and `on_work_done`.
    Gathered,
}

impl Event {
    /// All kinds of events.
    pub const ALL: [Self; 12] = {
        use Event::*;
        [Timer, Order, Peer, Open, Bytes, Room, End, Link, Stored, Child, Listen, Gathered]
    };

    /// Returns a one-word name for display.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Timer => "timer",
            Self::Order => "order",
            Self::Peer => "peer",
            Self::Open => "open",
            Self::Bytes => "bytes",
            Self::Room => "room",
            Self::End => "end",
            Self::Link => "link",
            Self::Stored => "stored",
            Self::Child => "child",
            Self::Listen => "listen",
            Self::Gathered => "gathered",
        }
    }
}

/// The duration of the previous event on the monotonic clock. It includes any time for which the thread was not
/// running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventTiming {
    /// The kind of event.
    pub event: Event,
    /// The number of consecutive events that were measured together, such as the messages of one batch.
    pub count: u32,
    /// The total duration of these events.
    pub took: Duration,
}
