//! Formats times for the `Date` header, as in `Sun, 06 Nov 1994 08:49:37 GMT` (RFC 9110 section 5.6.7), and for logs,
//! as in `1994-11-06T08:49:37.000Z` (RFC 3339).

/// The length of a formatted HTTP date in bytes.
pub const DATE_BYTES: usize = 29;

const DAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// The last second of the year 9999, after which the year no longer fits the format.
const LAST: u64 = 253_402_300_799;

/// Formats a Unix time as an HTTP date, clamped to the year 9999.
#[must_use]
pub fn date(unix_seconds: u64) -> [u8; DATE_BYTES] {
    let seconds = unix_seconds.min(LAST);
    let days = seconds / 86_400;
    let (year, month, day) = civil(days);
    let (weekday, month) = (DAYS[(days % 7) as usize], MONTHS[month as usize]);
    let mut text = *b"Www, DD Mmm YYYY hh:mm:ss GMT";
    text[..3].copy_from_slice(weekday.as_bytes());
    text[8..11].copy_from_slice(month.as_bytes());
    let (hour, minute, second) = clock(seconds);
    for (at, number) in [(5, day), (12, year / 100), (14, year % 100), (17, hour), (20, minute), (23, second)]
    {
        (text[at], text[at + 1]) = (b'0' + (number / 10) as u8, b'0' + (number % 10) as u8);
    }
    text
}

/// Formats a Unix time as an RFC 3339 timestamp in UTC with milliseconds, clamped to the year 9999.
#[must_use]
pub fn timestamp(unix_millis: u64) -> String {
    let (seconds, millis) = match unix_millis / 1000 {
        seconds @ 0..=LAST => (seconds, unix_millis % 1000),
        _ => (LAST, 999),
    };
    let (year, month, day) = civil(seconds / 86_400);
    let (hour, minute, second) = clock(seconds);
    format!("{year:04}-{:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millis:03}Z", month + 1)
}

/// Returns the hour, minute and second of the day.
fn clock(seconds: u64) -> (u64, u64, u64) {
    (seconds / 3600 % 24, seconds / 60 % 60, seconds % 60)
}

/// Converts days since 1970-01-01 to the year, the month (from 0) and the day (from 1). This is `civil_from_days` from
/// Howard Hinnant's "chrono-Compatible Low-Level Date Algorithms", in which years start in March so that the leap day
/// comes last.
fn civil(days: u64) -> (u64, u64, u64) {
    let shifted = days + 719_468;
    let (era, of_era) = (shifted / 146_097, shifted % 146_097);
    let year_of_era = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let day_of_year = of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * from_march + 2) / 5 + 1;
    let month = (from_march + 2) % 12;
    (year_of_era + era * 400 + u64::from(month < 2), month, day)
}
