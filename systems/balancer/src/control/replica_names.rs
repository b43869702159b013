//! Validation and generation of replica names.
//!
//! The initial replicas are `Server-1`, `Server-2` and so on. A replica added without a name is called `Server-XXX-YYY`, where
//! `XXX` is random and `YYY` is the milliseconds of the current time. Names appear in metrics, container names and the admin
//! page, so they must be valid host names.

use machine::{Rng, WallTime};

/// The maximum length of a name in bytes. It equals the limit for a host name label (RFC 1123 section 2.1).
pub(crate) const NAME_MAX: usize = 63;

/// An error message quotes at most this many characters of a rejected name.
pub(crate) const SHOWN_MAX: usize = 80;

/// Returns the name of an initial replica. `number` counts from 1.
#[must_use]
pub(crate) fn initial(number: usize) -> String {
    format!("Server-{number}")
}

/// A name for a replica that was added without one.
pub(crate) fn generate(wall: WallTime, rng: &mut Rng) -> String {
    format!("Server-{:03}-{:03}", rng.below(1000), wall.millis() % 1000)
}

/// Whether `name` is a valid replica name. It may contain letters, digits, `-`, `_` and `.`, and must start with a letter or digit.
#[must_use]
pub fn is_hostname(name: &str) -> bool {
    let begins = name.bytes().next().is_some_and(|byte| byte.is_ascii_alphanumeric());
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    begins && name.len() <= NAME_MAX && name.bytes().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;

    #[test]
    fn generated_names_have_three_random_digits_and_the_milliseconds() {
        let mut rng = Seed::new(1).stream("names");
        let name = generate(WallTime::from_millis(1_700_000_000_042), &mut rng);
        let parts: Vec<&str> = name.split('-').collect();
        assert_eq!((parts[0], parts[1].len(), parts[2]), ("Server", 3, "042"));
    }

    #[test]
    fn only_valid_host_names_are_accepted() {
        for good in ["S5", "Server-1", "a.b_c", "9"] {
            assert!(is_hostname(good), "{good}");
        }
        let long = "x".repeat(NAME_MAX + 1);
        for bad in ["", "-a", "a b", "a\"b", "ä", "a/b", &long] {
            assert!(!is_hostname(bad), "{bad}");
        }
    }
}
