//! Decides how many receive buffers a core offers to the kernel.
//!
//! The kernel uses the buffers in turn, so all of them become resident, and only a small pool stays in the CPU's cache. However, a receive
//! that finds no buffer is starved, and must be submitted again. For short input that is the larger cost, so the pool grows early. For bulk
//! data the cache matters more, so the pool shrinks and the connections take turns. In between, the pool is just large enough.

/// The number of buffers with which a pool starts.
const BUFFERS_AT_START: u16 = 32;
/// Four buffers of 128 KiB fit into an L2 cache of 1 MiB, together with the kernel's copies of their data.
const BUFFERS_MIN: u16 = 4;
/// The input counts as bulk data if the average buffer holds this many bytes.
const BULK_BYTES: usize = 32 * 1024;
/// From this average on, the pool keeps no reserve.
const MEDIUM_BYTES: usize = 6 * 1024;
/// The average reflects about this many recent buffers.
const AVERAGED_BUFFERS: usize = 32;
/// A pool with bulk data grows if one turn has more starved receives than this for each buffer. Submitting that many again costs much
/// less than forwarding one buffer.
const STARVED_PER_BUFFER_MAX: usize = 8;
/// A pool is halved after it has received into this many buffers without a sign that it needs its size.
const USES_BEFORE_SHRINKING: usize = 256;

pub(super) struct PoolSize {
    buffers: u16,
    buffers_max: u16,
    average_bytes: usize,
    uses_in_turn: usize,
    uses_at_this_size: usize,
}

impl PoolSize {
    pub(super) fn new(buffers_max: u16) -> Self {
        let buffers = BUFFERS_AT_START.min(buffers_max);
        Self { buffers, buffers_max, average_bytes: 0, uses_in_turn: 0, uses_at_this_size: 0 }
    }

    pub(super) fn buffers(&self) -> u16 {
        self.buffers
    }

    /// Whether the pool is kept small on purpose, so that starved receives are expected.
    pub(super) fn is_kept_small(&self) -> bool {
        self.average_bytes >= MEDIUM_BYTES
    }

    /// Records that the kernel has received `bytes` into a buffer.
    pub(super) fn count_use(&mut self, bytes: usize) {
        self.average_bytes = (self.average_bytes * (AVERAGED_BUFFERS - 1) + bytes) / AVERAGED_BUFFERS;
        self.uses_in_turn += 1;
    }

    /// Adjusts the size after a turn of the event loop in which `starved` receives found no buffer.
    pub(super) fn end_turn(&mut self, starved: usize) {
        let (uses, buffers) = (std::mem::take(&mut self.uses_in_turn), usize::from(self.buffers));
        self.uses_at_this_size = self.uses_at_this_size.saturating_add(uses);
        let (is_too_small, may_shrink) = match self.average_bytes {
            BULK_BYTES.. => (starved > buffers * STARVED_PER_BUFFER_MAX, true),
            MEDIUM_BYTES.. => (starved > 0, uses * 2 <= buffers),
            _ => (uses * 2 > buffers, false),
        };
        if is_too_small {
            self.resize(self.buffers.saturating_mul(2));
        } else if !may_shrink {
            self.uses_at_this_size = 0;
        } else if self.uses_at_this_size >= USES_BEFORE_SHRINKING {
            self.resize(self.buffers / 2);
        }
    }

    fn resize(&mut self, buffers: u16) {
        self.buffers = buffers.max(BUFFERS_MIN).min(self.buffers_max);
        self.uses_at_this_size = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs turns in which each of `connections` has `bytes` to receive, and returns the size after the last.
    fn settle(size: &mut PoolSize, connections: usize, bytes: usize) -> u16 {
        for _ in 0..2000 {
            let served = connections.min(size.buffers().into());
            (0..served).for_each(|_| size.count_use(bytes));
            size.end_turn(connections - served);
        }
        size.buffers()
    }

    #[test]
    fn short_input_leaves_half_of_the_buffers_free() {
        for (connections, buffers) in [(1, 32), (16, 32), (17, 64), (200, 512), (10_000, 1024)] {
            assert_eq!(settle(&mut PoolSize::new(1024), connections, 4096), buffers, "{connections}");
        }
    }

    #[test]
    fn medium_input_gets_just_enough_buffers() {
        for (connections, buffers) in [(1, 4), (8, 8), (9, 16), (200, 256)] {
            assert_eq!(settle(&mut PoolSize::new(1024), connections, 20_000), buffers, "{connections}");
        }
    }

    #[test]
    fn the_size_follows_changes_of_the_load() {
        let mut size = PoolSize::new(128);
        assert_eq!(settle(&mut size, 50, 100), 128);
        assert_eq!(settle(&mut size, 25, 100_000), 4);
        assert!((16..=32).contains(&settle(&mut size, 200, 100_000)));
        assert_eq!(settle(&mut size, 10_000, 100_000), 128);
        assert_eq!(settle(&mut size, 1, 100_000), 4);
        assert_eq!(settle(&mut size, 50, 100), 128);
    }

    #[test]
    fn a_tiny_pool_keeps_its_size() {
        assert_eq!(settle(&mut PoolSize::new(2), 100, 100_000), 2);
    }
}
