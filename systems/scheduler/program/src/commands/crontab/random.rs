//! Cronie's random ranges, such as `0~30`. Cronie draws a value whenever it reads the crontab. The import derives one from a hash, so that
//! importing the crontab again changes nothing.

use scheduler::JobId;

/// The smallest and the largest value of each field. The days end at 28, so that every month has the day.
const RANGES: [(u64, u64); 5] = [(0, 59), (0, 23), (1, 28), (1, 12), (0, 6)];

const NAMES: [&str; 2] = ["sun mon tue wed thu fri sat", "- jan feb mar apr may jun jul aug sep oct nov dec"];

/// Replaces each random range in the five fields of an expression. An invalid range is left for the parser to report.
pub(super) fn resolve(times: &str, seed: &str) -> String {
    if !times.contains('~') {
        return times.to_owned();
    }
    let fields = times.split(' ').zip(RANGES).map(|(field, range)| {
        let parts = field.split(',').map(|part| {
            let hash = JobId::from_key(&format!("{seed} {range:?} {part}")).0;
            pick(part, range, hash).unwrap_or_else(|| part.to_owned())
        });
        parts.collect::<Vec<_>>().join(",")
    });
    fields.collect::<Vec<_>>().join(" ")
}

fn pick(part: &str, (min, max): (u64, u64), hash: u64) -> Option<String> {
    let value = |text: &str, default| match text {
        "" => Some(default),
        _ => text.parse::<u8>().map(u64::from).ok().or_else(|| {
            NAMES
                .iter()
                .find_map(|names| {
                    (0..).zip(names.split(' ')).find(|(_, name)| name.eq_ignore_ascii_case(text))
                })
                .map(|(number, _)| number)
        }),
    };
    let (low, high) = part.split_once('~')?;
    let (low, high) = (value(low, min)?, value(high, max)?);
    Some((low + hash % (high.checked_sub(low)? + 1)).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_range_yields_each_of_its_values_and_no_other() {
        let all = |times| (0..200).map(|seed| resolve(times, &seed.to_string())).collect::<BTreeSet<_>>();
        assert_eq!(all("58~ 1,5~5 * * *"), ["58 1,5 * * *".into(), "59 1,5 * * *".into()].into());
        assert_eq!(all("0 0 * * ~Mon"), ["0 0 * * 0".into(), "0 0 * * 1".into()].into());
        assert_eq!(all("9~1 * * * *"), ["9~1 * * * *".into()].into());
    }
}
