//! Tags that identify io_uring requests, and the completions that carry them.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Op {
    /// Polls the eventfd that other threads write to wake this core.
    Wake = 1,
    Accept,
    /// Receives into a buffer from the core's pool of receive buffers.
    Receive,
    /// Receives into the connection's own buffer.
    ReceiveLarge,
    /// Polls a pipe or a socket for readability.
    Readable,
    UdpReadable,
    UdpWritable,
    /// Polls a connection for writability.
    Writable,
    Connect,
    /// Cancels another request. Its completion is ignored.
    Cancel,
    Disk,
    /// Reads, writes or syncs a file of the service.
    File,
    /// Polls the supervisor's socket.
    Supervisor,
    /// Polls for errors on a connection that is not being read.
    Hangup,
    Send,
}

impl Op {
    fn from_bits(bits: u8) -> Option<Self> {
        // This runs for every completion, so it uses a lookup table.
        const ALL: [Op; 15] = [
            Op::Wake,
            Op::Accept,
            Op::Receive,
            Op::ReceiveLarge,
            Op::Readable,
            Op::UdpReadable,
            Op::UdpWritable,
            Op::Writable,
            Op::Connect,
            Op::Cancel,
            Op::Disk,
            Op::File,
            Op::Supervisor,
            Op::Hangup,
            Op::Send,
        ];
        ALL.get(usize::from(bits).wrapping_sub(1)).copied()
    }
}

/// Identifies a request's operation and owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tag {
    pub(crate) op: Op,
    /// The connection's table slot, or another index whose meaning depends on `op`.
    pub(crate) index: u32,
    /// The low 24 bits of the table slot's generation, which changes whenever the slot is reused. It distinguishes this
    /// request's owner from earlier and later occupants of the slot.
    pub(crate) generation: u32,
}

impl Tag {
    pub(crate) fn new(op: Op, index: u32, generation: u32) -> Self {
        Self { op, index, generation: generation & 0x00ff_ffff }
    }

    pub(crate) fn to_bits(self) -> u64 {
        (self.op as u64) << 56 | u64::from(self.generation) << 32 | u64::from(self.index)
    }

    pub(super) fn from_bits(bits: u64) -> Option<Self> {
        let op = Op::from_bits((bits >> 56) as u8)?;
        Some(Self { op, index: bits as u32, generation: (bits >> 32) as u32 & 0x00ff_ffff })
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Completion {
    pub(crate) tag: Tag,
    /// The call's return value, or the negated error number.
    pub(crate) result: i32,
    /// The ID of the receive buffer that holds the data. The buffer must be returned to the pool.
    pub(crate) buffer: Option<u16>,
    /// Whether the request remains active and will complete again.
    pub(crate) more: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_round_trip_through_user_data() {
        for bits in 1..=Op::Send as u8 {
            assert_eq!(Op::from_bits(bits).map(|op| op as u8), Some(bits));
        }
        assert_eq!(Op::from_bits(Op::Send as u8 + 1), None);
        let tag = Tag::new(Op::Supervisor, u32::MAX, 0x01ff_ffff);
        assert_eq!(Tag::from_bits(tag.to_bits()), Some(tag));
        assert_eq!(tag.generation, 0x00ff_ffff);
        assert_eq!(Tag::from_bits(0), None);
    }
}
