//! The limits on the buffers and queues of a core.

use std::time::Duration;

/// Limits on the resources of one core. Each field describes what happens when its limit is reached.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum unsent bytes on a connection. Exceeding it ends the connection with `BufferLimit`.
    pub output_max: usize,
    /// The high-water mark for unsent bytes. Above it `writable_bytes` is 0, and a service with more to write should
    /// wait for `on_writable`.
    pub output_high: usize,
    /// The low-water mark for unsent bytes. `on_writable` is called when the unsent output falls below this mark after reaching
    /// `output_high`.
    pub output_low: usize,
    /// The maximum unconsumed input bytes on a connection. Exceeding it ends the connection with `BufferLimit`. A large value for which the
    /// service is waiting with `Input::require` does not count.
    pub input_max: usize,
    /// The high-water mark, in bytes, for messages queued for another core. Above it this core stops reading from
    /// sockets.
    pub lane_high: usize,
    /// The low-water mark, in bytes, for messages queued for another core. Below it this core resumes reading.
    pub lane_low: usize,
    /// The maximum unsent bytes on a link to another node. Exceeding it closes the link.
    pub link_max: usize,
    /// The maximum sizes of messages from other nodes. A larger message closes the link.
    pub link: wire::link::Limits,
    /// The timeout for sending the remaining output of a connection that the service has closed. If the peer reads
    /// nothing for this long, the connection is reset. A client that keeps reading at least 16 KiB per second receives
    /// everything.
    pub flush: Duration,
    /// The idle time after which an accepted connection is probed with TCP keep-alive. If the probes go unanswered for
    /// another period of this length, the client is disconnected. The minimum is one second, and zero disables the
    /// probes.
    pub keepalive: Duration,
    /// The number of receive buffers, a power of two. While all are in use, only sockets with bulk data are read.
    pub buffers: u16,
    /// The size of each receive buffer in bytes.
    pub buffer_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            output_max: 64 * 1024 * 1024,
            output_high: 256 * 1024,
            output_low: 64 * 1024,
            input_max: 64 * 1024 * 1024,
            lane_high: 4 * 1024 * 1024,
            lane_low: 1024 * 1024,
            link_max: 64 * 1024 * 1024,
            link: wire::link::Limits::default(),
            flush: Duration::from_secs(60),
            keepalive: Duration::from_secs(300),
            buffers: 1024,
            buffer_bytes: 16 * 1024,
        }
    }
}
