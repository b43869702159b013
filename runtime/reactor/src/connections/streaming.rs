//! Recognizes connections that receive bulk data.
//!
//! Short messages are cheapest with multishot receives into the pool. For bulk data, the core polls the socket and reads it into one large
//! buffer. That buffer stays in the CPU's cache, a service can take it, and no input arrives after a pause.

/// Input counts as bulk data if this much arrives at once. It is the default size of a buffer in the pool.
pub(super) const BULK_BYTES_MIN: usize = 16 * 1024;
/// A receive of bulk data adds this much to the score, and any other receive subtracts 1.
const BULK_WEIGHT: u8 = 2;
/// Streaming begins at this score, and ends at 0. Each change costs a few microseconds, so single large messages cause none.
const SCORE_MAX: u8 = 6;

#[derive(Clone, Copy, Default)]
pub(super) struct Streaming {
    score: u8,
    pub(super) is_active: bool,
    /// Whether the latest bulk data was relayed within the kernel.
    pub(super) has_relayed: bool,
}

impl Streaming {
    #[inline]
    pub(super) fn count_receive(&mut self, bytes: usize) {
        if bytes >= BULK_BYTES_MIN {
            self.score = SCORE_MAX.min(self.score + BULK_WEIGHT);
            self.is_active |= self.score == SCORE_MAX;
        } else if self.score > 0 {
            self.score -= 1;
            self.is_active &= self.score > 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_receives_of_another_size_change_nothing() {
        let mut streaming = Streaming::default();
        let mut settle = |sizes: &[usize]| {
            sizes.iter().cycle().take(60).for_each(|bytes| streaming.count_receive(*bytes));
            streaming.is_active
        };
        assert!(!settle(&[100, 100, 20_000]));
        assert!(settle(&[20_000, 20_000, 100]));
        assert!(!settle(&[100]));
    }
}
