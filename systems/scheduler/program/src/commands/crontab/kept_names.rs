//! Matches the lines of an edited crontab with its stored jobs. A job's history, its due occurrences and its running processes belong to
//! its name, so a line must keep that name when the file changes.

use super::names::stem;
use std::collections::{BTreeMap, BTreeSet};

/// A line of a crontab, or a stored job.
pub(super) struct Line<'a> {
    pub(super) name: &'a str,
    /// `None` if the job has no schedule.
    pub(super) cron: Option<&'a str>,
    pub(super) command: &'a str,
}

/// Returns the parts of a line that must be equal in a match.
type Key = for<'a> fn(&Line<'a>) -> (String, Option<&'a str>);

const UNCHANGED: Key = |line| (line.command.into(), line.cron);

/// The keys for a line with a new schedule, with new arguments, and with both.
const EDITED: [Key; 3] = [
    |line| (line.command.into(), None),
    |line| (stem(line.command), line.cron),
    |line| (stem(line.command), None),
];

/// Returns a distinct name for each of `lines`. An unchanged line gets the name of its stored job, and so does an edited line that has
/// exactly one counterpart. Other lines keep their own names, with a number if those are taken.
pub(super) fn kept_names(lines: &[Line<'_>], stored: &[Line<'_>]) -> Vec<String> {
    let mut kept = vec![None; lines.len()];
    let mut taken = BTreeSet::new();
    for (key, must_be_unique) in [(UNCHANGED, false)].into_iter().chain(EDITED.map(|key| (key, true))) {
        let mut groups = BTreeMap::<_, (Vec<usize>, Vec<&str>)>::new();
        for (index, line) in lines.iter().enumerate().filter(|(index, _)| kept[*index].is_none()) {
            groups.entry(key(line)).or_default().0.push(index);
        }
        for job in stored.iter().filter(|job| !taken.contains(job.name)) {
            groups.entry(key(job)).or_default().1.push(job.name);
        }
        for (indexes, names) in groups.into_values() {
            if !must_be_unique || (indexes.len(), names.len()) == (1, 1) {
                for (index, name) in indexes.into_iter().zip(names) {
                    kept[index] = Some(name.to_owned());
                    taken.insert(name.to_owned());
                }
            }
        }
    }
    let mut free_name = |wanted: &str| {
        let (mut name, mut copy) = (wanted.to_owned(), 1);
        while !taken.insert(name.clone()) {
            copy += 1;
            name = format!("{wanted}-{copy}");
        }
        name
    };
    kept.into_iter().zip(lines).map(|(kept, line)| kept.unwrap_or_else(|| free_name(line.name))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each line has a name, a schedule and a command.
    #[track_caller]
    fn check(stored: &[&'static str], lines: &[&'static str], expected: &[&str]) {
        let parse = |text: &&'static str| {
            let words: Vec<_> = text.splitn(3, ' ').collect();
            Line { name: words[0], cron: Some(words[1]), command: words[2] }
        };
        let [stored, lines] = [stored, lines].map(|texts| texts.iter().map(parse).collect::<Vec<_>>());
        assert_eq!(kept_names(&lines, &stored), expected);
    }

    #[test]
    fn unchanged_lines_keep_their_names() {
        check(&["a @daily sync 1"], &["x @daily sync 2", "y @daily sync 1"], &["x", "a"]);
        check(&["a @daily sync 1", "b @daily sync 2"], &["a @daily sync 2"], &["b"]);
        check(&["a @daily sync", "b @daily sync"], &["x @daily sync"; 3], &["a", "b", "x"]);
        check(&["a @daily sync 1"], &["a @daily sync 2", "y @daily sync 1"], &["a-2", "a"]);
    }

    #[test]
    fn edited_lines_keep_their_names_unless_the_match_is_ambiguous() {
        let stored = ["a @daily sync 1", "b @hourly sync 2"];
        check(&stored, &["x @daily sync 2", "y @hourly sync 1"], &["b", "a"]);
        check(&stored, &["x @hourly sync 3", "y @daily sync 4"], &["b", "a"]);
        check(&stored, &["x @weekly sync 3", "y @daily sync 1"], &["b", "a"]);
        check(&stored, &["x @weekly sync 3", "y @yearly sync 4"], &["x", "y"]);
        check(&stored, &["x @daily report"], &["x"]);
    }
}
