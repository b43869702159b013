//! Stores the problems, and logs when they begin and end.

use crate::config::Config;
use crate::problems::{FileName, Kind, Problem};
use machine::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The conditions of one kind that are listed for an application. The others are only counted.
const CONDITIONS_MAX: usize = 16;
/// The failed files that are kept for an application. A further one replaces the oldest with the same summary, if
/// there is one, so that requests for many paths in one unreadable directory cannot hide a refused link.
const FILE_FAILURES_MAX: usize = 8;
/// The same for each other kind. The limits that any visitor can reach must not displace the other failures.
const FAILURES_MAX: usize = 32;
/// A failure that cannot be checked again is listed for this long.
const FAILURE_LIFETIME: Duration = Duration::from_secs(300);
/// A file that stays unusable is listed for this long after its last request. It may be closed on purpose, and any visitor can request it.
const FILE_FAILURE_LIFETIME: Duration = Duration::from_secs(3600);
/// A killed process or an interrupted request is listed for this long. No repair brings its work back.
const KILL_LIFETIME: Duration = Duration::from_secs(3600);

#[derive(Debug)]
struct Failure {
    problem: Problem,
    at: Instant,
    file: Option<FileName>,
}

#[derive(Debug, Default)]
pub(crate) struct ProblemList {
    warn: Option<fn(&str)>,
    inform: Option<fn(&str)>,
    conditions: BTreeSet<Problem>,
    /// The failures of each application and kind, oldest first.
    failures: BTreeMap<(Box<str>, Kind), Vec<Failure>>,
}

impl ProblemList {
    pub(crate) fn new(config: &Config) -> Self {
        Self { warn: config.logs.warn, inform: config.logs.inform, ..Self::default() }
    }

    /// Replaces all conditions, and removes the failures that have ended with them or whose application no longer `exists`.
    pub(crate) fn set_conditions(
        &mut self,
        current: Vec<Problem>,
        exists: impl Fn(&str) -> bool,
        now: Instant,
    ) {
        let current = bounded(current);
        current.difference(&self.conditions).for_each(|problem| log(self.warn, "", problem));
        let remaining: BTreeSet<(&str, Kind)> =
            current.iter().map(|problem| (&*problem.app, problem.kind)).collect();
        let mut repaired = BTreeSet::new();
        for ended in self.conditions.difference(&current) {
            log(self.inform, "resolved: ", ended);
            if matches!(ended.kind, Kind::File | Kind::Replica)
                && !remaining.contains(&(&*ended.app, ended.kind))
            {
                repaired.insert(&*ended.app);
            }
        }
        self.failures.retain(|(app, kind), failures| {
            let is_repaired = repaired.contains(&**app) || repaired.contains("");
            failures.retain(|failure| match failure.file {
                Some(_) => now.since(failure.at) < FILE_FAILURE_LIFETIME,
                None if *kind == Kind::Operation => now.since(failure.at) < KILL_LIFETIME,
                None => !is_repaired && now.since(failure.at) < FAILURE_LIFETIME,
            });
            !failures.is_empty() && (app.is_empty() || exists(app))
        });
        self.conditions = current;
    }

    /// Adds and logs a failure. It replaces an earlier one with the same summary and file, and takes over its count.
    pub(crate) fn add_failure(&mut self, mut problem: Problem, file: Option<FileName>, at: Instant) {
        log(self.warn, "", &problem);
        let failures = self.failures.entry((problem.app.clone(), problem.kind)).or_default();
        let is_same =
            |earlier: &mut Failure| earlier.problem.summary == problem.summary && earlier.file == file;
        problem.count += failures.extract_if(.., is_same).map(|earlier| earlier.problem.count).sum::<usize>();
        let max = if file.is_some() { FILE_FAILURES_MAX } else { FAILURES_MAX };
        if failures.len() == max {
            let similar = failures.iter().position(|earlier| earlier.problem.summary == problem.summary);
            failures.remove(similar.unwrap_or(0));
        }
        failures.push(Failure { problem, at, file });
    }

    /// Returns the files that requests could not open, each with its application.
    pub(super) fn failed_files(&self) -> Vec<(Box<str>, FileName)> {
        let all = self.failures.values().flatten();
        all.filter_map(|failure| Some((failure.problem.app.clone(), failure.file.clone()?))).collect()
    }

    pub(super) fn remove_file(&mut self, app: Box<str>, file: &FileName) {
        let Some(failures) = self.failures.get_mut(&(app, Kind::File)) else { return };
        for ended in failures.extract_if(.., |failure| failure.file.as_ref() == Some(file)) {
            log(self.inform, "resolved: ", &ended.problem);
        }
    }

    /// Returns the kind and the description of each of an application's problems. Only operators get the full texts.
    pub(crate) fn of(&self, app: &str, is_operator: bool, now: Instant) -> Vec<(Kind, String)> {
        let visible = |problem: &Problem| {
            let text = if is_operator { &problem.text } else { &problem.summary };
            if problem.count > 1 { format!("{text} ({} in all)", problem.count) } else { text.clone() }
        };
        let first = Problem::new(app, Kind::Certificate, "", "");
        let conditions = self.conditions.range(first..).take_while(|problem| *problem.app == *app);
        let mut all: Vec<_> = conditions.map(|problem| (problem.kind, visible(problem))).collect();
        for kind in [Kind::Operation, Kind::File, Kind::Request] {
            let failures = self.failures.get(&(app.into(), kind)).into_iter().flatten();
            all.extend(failures.map(|failure| {
                (kind, format!("{} s ago, {}", now.since(failure.at).as_secs(), visible(&failure.problem)))
            }));
        }
        all.sort_by_key(|(kind, _)| *kind);
        all.dedup();
        all
    }
}

fn bounded(mut conditions: Vec<Problem>) -> BTreeSet<Problem> {
    conditions.sort();
    conditions.dedup();
    let mut kept = BTreeSet::new();
    for group in conditions.chunk_by(|one, next| one.app == next.app && one.kind == next.kind) {
        kept.extend(group.iter().take(CONDITIONS_MAX).cloned());
        if let Some(first_omitted) = group.get(CONDITIONS_MAX) {
            let text = format!("similar problems that are not listed: {}", group.len() - CONDITIONS_MAX);
            kept.insert(Problem { summary: text.clone(), text, ..first_omitted.clone() });
        }
    }
    kept
}

fn log(logger: Option<fn(&str)>, prefix: &str, problem: &Problem) {
    if let Some(logger) = logger.filter(|_| !problem.is_logged) {
        logger(&format!("{prefix}{}", problem.line()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant::from_nanos(0);

    fn many(kind: Kind) -> impl Iterator<Item = Problem> {
        (0..100).map(move |number| Problem::new("shop", kind, &number.to_string(), number))
    }

    #[test]
    fn conditions_beyond_the_limit_are_counted() {
        let mut list = ProblemList::default();
        list.set_conditions(many(Kind::Replica).collect(), |_| true, START);
        let listed = list.of("shop", true, START);
        assert_eq!(
            listed[CONDITIONS_MAX..],
            [(Kind::Replica, "similar problems that are not listed: 84".into())]
        );
        assert_eq!(list.of("sho", true, START), []);
    }

    #[test]
    fn many_paths_neither_hide_another_failure_nor_stay_forever() {
        let mut list = ProblemList::default();
        for (path, effect) in (0..100).map(|path| (path, if path == 0 { "link" } else { "403" })) {
            list.add_failure(
                Problem::new("shop", Kind::File, effect, path),
                Some((Vec::new(), vec![path])),
                START,
            );
        }
        assert_eq!(list.of("shop", false, START)[0].1, "0 s ago, link");
        let later = START + FILE_FAILURE_LIFETIME;
        list.set_conditions(Vec::new(), |_| true, later);
        assert_eq!(list.of("shop", true, later), []);
    }

    #[test]
    fn failures_are_bounded_and_those_of_files_last_longer() {
        let mut list = ProblemList::default();
        many(Kind::File).for_each(|problem| list.add_failure(problem, Some(FileName::default()), START));
        many(Kind::Request).for_each(|problem| list.add_failure(problem, None, START));
        let later = START + FAILURE_LIFETIME;
        for (now, exists, count) in [
            (START, true, FILE_FAILURES_MAX + FAILURES_MAX),
            (later, true, FILE_FAILURES_MAX),
            (later, false, 0),
        ] {
            list.set_conditions(Vec::new(), |_| exists, now);
            assert_eq!(list.of("shop", true, now).len(), count);
        }
    }
}
