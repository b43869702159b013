//! The notation of sizes in the options of all programs.
//!
//! It extends the notation of Redis, so a size in a redis.conf keeps its value. `CONFIG SET` accepts only that of Redis, as
//! `wire::parse_bytes` does.

const UNITS: [(&str, u64); 11] = [
    ("", 1),
    ("b", 1),
    ("k", 1_000),
    ("m", 1_000_000),
    ("g", 1_000_000_000),
    ("kb", 1 << 10),
    ("mb", 1 << 20),
    ("gb", 1 << 30),
    ("kib", 1 << 10),
    ("mib", 1 << 20),
    ("gib", 1 << 30),
];

/// Parses a size such as `4096`, `64kb` or `2 GiB`, and returns it in bytes. The case of the unit does not matter.
pub fn bytes(text: &str) -> Result<u64, String> {
    let trimmed = text.trim();
    let number = trimmed.trim_end_matches(|each: char| each.is_ascii_alphabetic());
    let unit = UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(&trimmed[number.len()..]));
    let bytes = unit.and_then(|(_, unit)| number.trim_end().parse::<u64>().ok()?.checked_mul(*unit));
    bytes.ok_or_else(|| format!("{text:?} is not an amount of memory such as 4096, 100mb or 2GiB"))
}

/// Parses a size for an option that counts in KiB, and rounds it up. A number without a unit means KiB.
pub fn kibibytes(text: &str) -> Result<u64, String> {
    text.trim().parse().or_else(|_| Ok(bytes(text)?.div_ceil(1 << 10)))
}

/// Parses a size for an option that counts in MiB, and rounds it up. A number without a unit means MiB.
pub fn mebibytes(text: &str) -> Result<u64, String> {
    text.trim().parse().or_else(|_| Ok(bytes(text)?.div_ceil(1 << 20)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_decimal_and_binary_units() {
        for (spellings, expected) in [
            ("7,7b,7B,+7, 7 ", 7),
            ("4k,4K", 4_000),
            ("4kb,4KB,4KiB,4kib,4 KiB", 4 << 10),
            ("3m", 3_000_000),
            ("3mb,3MB,3MiB", 3 << 20),
            ("2g", 2_000_000_000),
            ("2gb,2GB,2GiB", 2 << 30),
        ] {
            spellings.split(',').for_each(|text| assert_eq!(bytes(text), Ok(expected), "{text}"));
        }
        for refused in ["", "kb", "-1", "1.5gb", "1xb", "1ib", "1 2", "4é", "99999999999GiB"] {
            assert!(bytes(refused).is_err(), "{refused}");
        }
    }

    #[test]
    fn a_plain_number_keeps_the_unit_of_its_option() {
        assert_eq!(["512", "2gb", "1b", "0b"].map(mebibytes), [512, 2048, 1, 0].map(Ok));
        assert_eq!(["512", "2MiB"].map(kibibytes), [512, 2048].map(Ok));
    }
}
