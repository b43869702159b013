//! The recent events of a schedule, and the counts of all its occurrences (the times at which it was due).

use crate::job::JobId;
use crate::schedule::Occurrences;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A history keeps up to this many events for started runs, and separately up to this many other events. Frequent runs therefore never push
/// the record of a missed occurrence out of the history.
const EVENTS_MAX: usize = 20;

#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(crate) enum EventKind {
    Started,
    Skipped,
    Missed,
    Paused,
    Resumed,
    Rewound,
}

#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) what: EventKind,
    pub(crate) times: Occurrences,
    pub(crate) run: Option<JobId>,
    pub(crate) why: Cow<'static, str>,
}

impl Event {
    pub(super) fn new(what: EventKind, at_ms: u64, why: impl Into<Cow<'static, str>>) -> Self {
        Self { what, times: Occurrences::one(at_ms), run: None, why: why.into() }
    }
}

#[derive(Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OccurrenceCounts {
    pub(crate) started: u64,
    pub(crate) skipped: u64,
    pub(crate) missed: u64,
}

impl OccurrenceCounts {
    pub(super) fn add(&mut self, event: &Event) {
        match event.what {
            EventKind::Started => self.started += event.times.count,
            EventKind::Skipped => self.skipped += event.times.count,
            EventKind::Missed => self.missed += event.times.count,
            EventKind::Paused | EventKind::Resumed | EventKind::Rewound => {}
        }
    }
}

#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct History {
    /// The events, oldest first.
    pub(crate) events: Vec<Event>,
    pub(crate) counts: OccurrenceCounts,
}

impl History {
    /// Adds an event. Occurrences that are skipped one after the other for the same reason share one event.
    pub(super) fn add(&mut self, event: Event) {
        self.counts.add(&event);
        if event.what == EventKind::Skipped
            && let Some(last) = self.events.last_mut()
            && (last.what, &last.why) == (event.what, &event.why)
        {
            last.times.last_ms = event.times.last_ms;
            last.times.count += event.times.count;
            return;
        }
        let is_alike = |other: &Event| other.run.is_some() == event.run.is_some();
        if self.events.iter().filter(|other| is_alike(other)).count() >= EVENTS_MAX
            && let Some(oldest) = self.events.iter().position(is_alike)
        {
            self.events.remove(oldest);
        }
        self.events.push(event);
    }

    pub(crate) fn last_run(&self) -> Option<JobId> {
        self.events.iter().rev().find_map(|event| event.run)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn started_runs_do_not_displace_a_missed_occurrence() {
        let mut history = History::default();
        history.add(Event::new(EventKind::Missed, 0, ""));
        for number in 1..=100 {
            history.add(Event { run: Some(JobId(number)), ..Event::new(EventKind::Started, number, "") });
        }
        assert_eq!((history.events.len(), history.events[0].what), (EVENTS_MAX + 1, EventKind::Missed));
        assert_eq!((history.counts.started, history.last_run()), (100, Some(JobId(100))));
    }
}
