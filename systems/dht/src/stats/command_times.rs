//! Estimates the time spent on each command.
//!
//! The clock is not read between requests. Instead, the runtime measures the duration of each event. An event may contain many requests
//! from a connection or from another core, and its duration is divided equally among those requests. The total is exact, but a command's
//! average is blurred when it shares events with other commands.

use crate::stats::histogram::Histogram;
use core::time::Duration;
use dht_data::commands::table::{COMMANDS, id_of};

const RESETSTAT: usize = id_of("config|resetstat");

/// Time by command. A subcommand has its own histogram, but its total time is added to that of its command.
#[derive(Debug)]
pub(super) struct CommandTimes {
    pub(super) nanos: Vec<u64>,
    pub(super) histograms: Vec<Histogram>,
    /// The number of requests per command in the current event, including those executed for other cores.
    in_event: Vec<(u16, u64)>,
    /// For each command, the part of `in_event` that this core has only forwarded.
    pub(super) forwarded: Vec<u64>,
}

impl CommandTimes {
    pub(super) fn new() -> Self {
        Self {
            nanos: vec![0; COMMANDS.len()],
            histograms: vec![Histogram::default(); COMMANDS.len()],
            forwarded: vec![0; COMMANDS.len()],
            in_event: Vec::with_capacity(COMMANDS.len()),
        }
    }

    pub(super) fn reset(&mut self) {
        self.nanos.fill(0);
        self.histograms.fill(Histogram::default());
        self.in_event.retain(|(command, _)| usize::from(*command) == RESETSTAT);
        self.forwarded.fill(0);
    }

    /// Counts a command in the current event. A linear search suffices, because most events have only one kind of
    /// command.
    #[inline]
    pub(super) fn count(&mut self, command: u16) {
        match self.in_event.iter_mut().rev().find(|(known, _)| *known == command) {
            Some((_, count)) => *count += 1,
            None => self.in_event.push((command, 1)),
        }
    }

    /// Divides the time of a finished event among its commands. Returns the number of requests and the ID of the last
    /// command.
    #[inline]
    pub(super) fn end_event(&mut self, took: Duration) -> (u64, Option<usize>) {
        let nanos = took.as_nanos() as u64;
        let Some(&(last, _)) = self.in_event.last() else { return (0, None) };
        let parent = |command: u16| usize::from(COMMANDS[usize::from(command)].parent);
        let (last, count) = (parent(last), self.in_event.iter().map(|(_, count)| count).sum());
        let each = nanos / count;
        self.nanos[last] += nanos - each * count;
        for (command, part) in self.in_event.drain(..) {
            self.nanos[parent(command)] += each * part;
            let forwarded = core::mem::take(&mut self.forwarded[usize::from(command)]);
            if part > forwarded {
                self.histograms[usize::from(command)].add(each, part - forwarded);
            }
        }
        (count, Some(last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_shared_by_the_commands_of_an_event() {
        let mut times = CommandTimes::new();
        let (get, set) = (id_of("get"), id_of("set"));
        (0..3).for_each(|_| times.count(get as u16));
        times.count(set as u16);
        times.count(set as u16);
        assert_eq!(times.end_event(Duration::from_nanos(1000)), (5, Some(set)));
        assert_eq!((times.nanos[get], times.nanos[set]), (600, 400));
        assert_eq!(times.end_event(Duration::from_nanos(1000)), (0, None), "the event had no commands");
        times.count(get as u16);
        assert_eq!(times.end_event(Duration::from_nanos(7)), (1, Some(get)));
        assert_eq!(times.nanos[get], 607);
        times.count(get as u16);
        times.reset();
        assert_eq!(times.end_event(Duration::from_nanos(9)), (0, None), "a reset discards the current event");
        assert_eq!(times.nanos[get], 0);
    }
}
