//! Finds the name of the time zone that `date` uses, because a schedule stores its zone by name.
//!
//! The C library reads only `TZ` or the contents of /etc/localtime. In a container, that file is often copied or mounted from the host, so
//! neither the target of its link nor /etc/timezone need be true. A name therefore counts only if its zone has the same offsets.

use super::read_trimmed;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp};

const LOCALTIME: &str = "/etc/localtime";
/// The start of the year 1900. The history since then distinguishes most cities that have the same rules today.
const PAST: Timestamp = Timestamp::constant(-2_208_988_800, 0);
/// Two zones are taken to have the same rules if they agree for this long.
const FUTURE: SignedDuration = SignedDuration::from_hours(10 * 366 * 24);

/// Returns `None` if no named zone has the machine's offsets.
pub(crate) fn machine_zone() -> Option<String> {
    let system = TimeZone::try_system().unwrap_or(TimeZone::UTC);
    let file = std::fs::read(LOCALTIME).ok().filter(|_| std::env::var_os("TZ").is_none());
    let zone = file.and_then(|bytes| TimeZone::tzif(LOCALTIME, &bytes).ok()).unwrap_or(system.clone());
    let claimed = [system.iana_name().map(str::to_owned), read_trimmed("/etc/timezone")];
    name_of(&zone, claimed.into_iter().flatten(), Timestamp::now())
}

/// Prefers the `claimed` names, and then a zone that also has the same past.
fn name_of(zone: &TimeZone, mut claimed: impl Iterator<Item = String>, now: Timestamp) -> Option<String> {
    let bundled = TimeZoneDatabase::bundled();
    let fits = |name: &str, since: Timestamp| {
        let Ok(named) = TimeZone::get(name).or_else(|_| bundled.get(name)) else { return false };
        agree(zone, &named, since, now + FUTURE)
    };
    // A mount onto a link overwrites the link's target, so the machine's file for UTC may hold another zone.
    let is_overwritten =
        |name: &str| matches!(name, "UTC" | "Etc/UTC") && !agree(zone, &TimeZone::UTC, now, now + FUTURE);
    claimed.find(|name| fits(name, now) && !is_overwritten(name)).or_else(|| {
        let mut names: Vec<String> = bundled.available().map(|name| name.to_string()).collect();
        names.retain(|name| fits(name, now) && !is_overwritten(name));
        // Names without a region, such as Japan, are outdated aliases.
        names.into_iter().min_by_key(|name| (!fits(name, PAST), !name.contains('/'), name.clone()))
    })
}

fn agree(one: &TimeZone, other: &TimeZone, since: Timestamp, until: Timestamp) -> bool {
    let changes = [one, other].into_iter().flat_map(|zone| {
        zone.following(since).map(|change| change.timestamp()).take_while(move |at| *at < until)
    });
    [since].into_iter().chain(changes).all(|at| one.to_offset(at) == other.to_offset(at))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(zone: &TimeZone, claimed: &[&str], expected: Option<&str>) {
        let claimed = claimed.iter().map(|name| (*name).to_owned());
        assert_eq!(name_of(zone, claimed, "2027-01-01T00:00Z".parse().unwrap()).as_deref(), expected);
    }

    #[test]
    fn a_claimed_name_counts_only_if_it_has_the_same_rules() {
        let zone = |name| TimeZoneDatabase::bundled().get(name).unwrap();
        check(&zone("Asia/Tokyo"), &[], Some("Asia/Tokyo"));
        check(&zone("Asia/Tokyo"), &["Etc/UTC", "nonsense"], Some("Asia/Tokyo"));
        check(&zone("Europe/Berlin"), &["Africa/Lagos", "Europe/Berlin"], Some("Europe/Berlin"));
        check(&TimeZone::UTC, &["Europe/London", "UTC"], Some("UTC"));
        check(&TimeZone::posix("XYZ-7").unwrap(), &["Etc/UTC"], Some("Etc/GMT-7"));
        check(&TimeZone::posix("XYZ-7:11").unwrap(), &["Etc/UTC"], None);
    }
}
