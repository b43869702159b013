//! Parses and formats amounts of memory.

use core::fmt;
use rkyv::{Archive, Deserialize, Serialize};
use wire::parse_bytes;

/// A number of bytes or a percentage of `maxmemory`.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryShare {
    /// A number of bytes; 0 for no limit.
    Bytes(u64),
    /// A percentage of `maxmemory`. There is no limit if `maxmemory` is 0.
    Percent(u8),
}

/// A nonzero limit below this many bytes is raised to this value, as in Redis. A tiny limit would leave no room for replies, so a client
/// could not even use CONFIG SET to raise the limit again.
const SHARE_MIN: u64 = 128 * 1024;

impl MemoryShare {
    /// Parses a size such as `100mb` or a percentage such as `5%`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        match text.strip_suffix('%') {
            None => parse_bytes(text).map(Self::Bytes),
            Some(percent) => percent.parse().ok().filter(|percent| *percent <= 100).map(Self::Percent),
        }
    }

    /// Returns the limit in bytes for the given `maxmemory`, or `usize::MAX` for no limit.
    pub fn of(self, memory_max: u64) -> usize {
        let bytes = match self {
            Self::Bytes(bytes) => bytes,
            Self::Percent(percent) => memory_max / 100 * u64::from(percent),
        };
        if bytes == 0 { usize::MAX } else { usize::try_from(bytes.max(SHARE_MIN)).unwrap_or(usize::MAX) }
    }
}

impl fmt::Display for MemoryShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(bytes) => write!(f, "{bytes}"),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sizes_and_percentages() {
        for (text, share, shown) in [
            ("1gb", Some(1 << 30), "1073741824"),
            ("5%", Some(50 << 20), "5%"),
            ("1", Some(128 << 10), "1"),
            ("0", Some(usize::MAX), "0"),
            ("0%", Some(usize::MAX), "0%"),
            ("101%", None, ""),
            ("-1%", None, ""),
            ("%", None, ""),
        ] {
            let read = MemoryShare::parse(text);
            assert_eq!(read.map(|read| read.of(1000 << 20)), share, "{text}");
            assert_eq!(read.map_or_else(String::new, |read| read.to_string()), shown, "{text}");
        }
        assert_eq!(
            MemoryShare::Percent(5).of(0),
            usize::MAX,
            "a percentage of unlimited memory is unlimited"
        );
    }
}
