//! Alternating rounds, and statistics over their results.
//!
//! Absolute rates mean little on a virtual machine, whose speed varies with the load on its host. The programs to compare are
//! therefore measured in alternation, and reported with their median and full range.

/// Yields every item once per round, rotating the order so that each round starts with a different item.
pub(crate) fn alternate<T: Copy>(all: &[T], rounds: usize) -> impl Iterator<Item = T> {
    (0..rounds).flat_map(move |round| all.iter().copied().cycle().skip(round).take(all.len()))
}

/// Returns the median, ignoring NaN values. Returns NaN if the input is empty or contains only NaN.
pub(crate) fn median(all: impl IntoIterator<Item = f64>) -> f64 {
    let mut all: Vec<f64> = all.into_iter().filter(|value| !value.is_nan()).collect();
    all.sort_by(f64::total_cmp);
    match all.len() {
        0 => f64::NAN,
        count => f64::midpoint(all[(count - 1) / 2], all[count / 2]),
    }
}

/// Formats the range from the lowest to the highest value.
pub(crate) fn spread(all: impl Iterator<Item = f64> + Clone) -> String {
    format!("{:.0} to {:.0}", all.clone().fold(f64::INFINITY, f64::min), all.fold(0.0, f64::max))
}

/// Formats `value` with `digits` decimal places, or as a dash if it is NaN.
pub(crate) fn figure(value: f64, digits: usize) -> String {
    if value.is_nan() { "–".to_owned() } else { format!("{value:.digits$}") }
}

/// Returns the quantile `part` (0 to 1) of a sorted list, or the default value if the list is empty.
pub(crate) fn quantile<T: Copy + Default>(ordered: &[T], part: f64) -> T {
    let last = ordered.len().saturating_sub(1);
    ordered.get(((ordered.len() as f64 * part) as usize).min(last)).copied().unwrap_or_default()
}

/// Removes duplicates, keeping the order of first occurrence.
pub(crate) fn distinct<T: PartialEq>(all: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut each = Vec::new();
    for one in all {
        if !each.contains(&one) {
            each.push(one);
        }
    }
    each
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_of_two_values_is_their_midpoint() {
        assert!((median([4.0, 1.0]) - 2.5).abs() < 1e-9);
        assert!((median([7.0]) - 7.0).abs() < 1e-9);
        assert_eq!([figure(median([]), 1), figure(median([2.0, 1.0, 9.0]), 1)], ["–", "2.0"]);
    }

    #[test]
    fn quantiles_are_elements_of_the_list() {
        let list: Vec<u32> = (1..=100).collect();
        assert_eq!([quantile(&list, 0.5), quantile(&list, 0.99), quantile(&list, 1.0)], [51, 100, 100]);
        assert_eq!(quantile::<u32>(&[], 0.5), 0);
    }
}
