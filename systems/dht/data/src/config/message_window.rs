//! The limits within which a stream recognizes a repeated message of an idempotent producer.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageWindow {
    /// The age at which a message is forgotten.
    pub duration_s: u32,
    /// The maximum number of remembered messages for each producer.
    pub size_max: u32,
}

impl MessageWindow {
    /// The window of a stream for which none is stored. It is therefore a part of the storage format.
    pub const STANDARD: Self = Self { duration_s: 100, size_max: 100 };
    /// The largest values that Redis accepts. The smallest are 1.
    pub const MAX: Self = Self { duration_s: 86_400, size_max: 10_000 };

    /// Returns `None` if a value is out of range.
    pub fn new(duration_s: u64, size_max: u64) -> Option<Self> {
        let checked = |value: u64, max| u32::try_from(value).ok().filter(|value| (1..=max).contains(value));
        Some(Self {
            duration_s: checked(duration_s, Self::MAX.duration_s)?,
            size_max: checked(size_max, Self::MAX.size_max)?,
        })
    }

    /// Returns the time at which a message from `time_ms` is forgotten.
    pub(crate) fn expiry_ms(self, time_ms: u64) -> u64 {
        time_ms.saturating_add(u64::from(self.duration_s) * 1000)
    }
}

impl Default for MessageWindow {
    fn default() -> Self {
        Self::STANDARD
    }
}
