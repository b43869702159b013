//! Recognizes connections that receive bulk data.
//!
//! Short messages are cheapest with multishot receives into the pool. For bulk data, the core polls the socket and reads it into one large
//! buffer. That buffer stays in the CPU's cache, a service can take it, and no input arrives after a pause.

use machine::direct_io::BulkDetector;

#[derive(Clone, Copy, Default)]
pub(super) struct Streaming {
    /// Each change costs a few microseconds, so streaming begins only after three large receives, and ends after six short ones.
    detector: BulkDetector<2, 6>,
    pub(super) is_active: bool,
    /// Whether the latest bulk data was relayed within the kernel.
    pub(super) has_relayed: bool,
}

impl Streaming {
    #[inline]
    pub(super) fn count_receive(&mut self, bytes: usize) {
        self.is_active = self.detector.count_receive(bytes, self.is_active);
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
