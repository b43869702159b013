//! The value sizes of `--value-size`: a fixed size, a range, or weighted sizes.

use super::units;
use std::sync::Arc;

const WEIGHTS_MAX: usize = 64;

/// A distribution of value sizes, in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ValueSizes {
    Fixed(usize),
    /// A uniform distribution over this inclusive range.
    Range(usize, usize),
    /// Sizes with their weights. The list is not empty, and the sum of the weights is not 0.
    Weighted(Arc<[(usize, u32)]>),
}

/// Parses sizes such as `32`, `4KiB`, `16-1024` or `32=90,4KiB=10`.
pub(crate) fn parse(text: &str) -> Result<ValueSizes, String> {
    let wrong = || format!("{text:?} is not a valid value size: write 32, 4KiB, 16-1024 or 32=90,4KiB=10");
    if text.contains('=') {
        let pair = |part: &str| {
            let (size, weight) = part.split_once('=').ok_or_else(wrong)?;
            Ok((units::size(size)?, weight.trim().parse::<u32>().map_err(|_| wrong())?))
        };
        let all = text.split(',').map(pair).collect::<Result<Vec<_>, String>>()?;
        let sum: u64 = all.iter().map(|(_, weight)| u64::from(*weight)).sum();
        return match sum > 0 && all.len() <= WEIGHTS_MAX {
            true => Ok(ValueSizes::Weighted(all.into())),
            false => Err(wrong()),
        };
    }
    match text.split_once('-') {
        None => units::size(text).map(ValueSizes::Fixed),
        Some((min, max)) => match (units::size(min)?, units::size(max)?) {
            (min, max) if min <= max => Ok(ValueSizes::Range(min, max)),
            _ => Err(wrong()),
        },
    }
}

impl ValueSizes {
    pub(crate) fn contains(&self, size: usize) -> bool {
        match self {
            Self::Fixed(only) => *only == size,
            Self::Range(min, max) => (*min..=*max).contains(&size),
            Self::Weighted(all) => all.iter().any(|(one, weight)| *one == size && *weight > 0),
        }
    }

    pub(crate) fn min(&self) -> usize {
        match self {
            Self::Fixed(size) | Self::Range(size, _) => *size,
            Self::Weighted(all) => all.iter().map(|(size, _)| *size).min().unwrap_or(0),
        }
    }

    pub(crate) fn max(&self) -> usize {
        match self {
            Self::Fixed(size) | Self::Range(_, size) => *size,
            Self::Weighted(all) => all.iter().map(|(size, _)| *size).max().unwrap_or(0),
        }
    }
}

impl core::fmt::Display for ValueSizes {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Fixed(size) => write!(f, "{size}"),
            Self::Range(min, max) => write!(f, "{min}-{max}"),
            Self::Weighted(all) => {
                let parts: Vec<_> = all.iter().map(|(size, weight)| format!("{size}={weight}")).collect();
                write!(f, "{}", parts.join(","))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_and_written_back() {
        for text in ["32", "16-1024", "32=90,4096=10"] {
            assert_eq!(parse(text).map(|sizes| sizes.to_string()).as_deref(), Ok(text));
        }
        assert_eq!(parse("4KiB"), Ok(ValueSizes::Fixed(4096)));
        for refused in ["", "9-8", "a-b", "32=0", "32=", "=5", "5=x"] {
            assert!(parse(refused).is_err(), "{refused}");
        }
    }
}
