//! Keeps the append-only files current. Core 0 takes committed effects from the [feed](crate::execution::feed), and a pool thread
//! translates and appends them.
//!
//! No request waits for these files. If the disk is slow, the effects stay in the feed, which drops them at its limit. The appending then
//! stops, so that the files keep an earlier state of the data until a rewrite replaces them.

use crate::config::dumps::{AppendOnlySizes, DumpDirectory};
use crate::execution::feed::{Event, Feed, Reader};
use crate::message::DhtContext;
use crate::timer::Timer;
use core::ops::RangeInclusive;
use core::time::Duration;
use dht_data::keyspace::effect::translation::{Requirement, Translator};
use machine::{Instant, Parcel, Ticket, Work};
use std::sync::Arc;

pub(in crate::service) const APPEND_WORK: Ticket = Ticket(4);

/// Effects are collected for this long, or until they have `APPEND_BYTES` bytes, so that a busy server seldom wakes the pool thread.
const APPEND_DELAY: Duration = Duration::from_millis(50);
const APPEND_BYTES: usize = 1024 * 1024;
/// An append takes no further effects once it has this many bytes. At most one append begins per turn, so the appender can catch up only if
/// this is more than a busy turn commits.
const APPEND_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The state of the files after an append.
#[derive(Debug)]
pub(super) enum Status {
    Current(AppendOnlySizes, Requirement),
    /// Only a rewrite can make the files current again. The cause is given if an operator can act on it.
    Outdated(Option<String>),
}

#[derive(Debug)]
pub(in crate::service) struct Appender {
    directory: Arc<dyn DumpDirectory>,
    events: Vec<Event>,
    event_bytes: usize,
    /// The time of the next append.
    due: Option<Instant>,
    /// A dump has ended since the last append began, so that append may have concerned other files.
    has_dump_ended: bool,
    /// This is `None` while a pool thread has it.
    cursor: Option<Cursor>,
}

/// The position in the feed.
#[derive(Debug, Default)]
struct Cursor {
    translator: Translator,
    /// The numbers of the dumps since whose points every record has been translated.
    dumps: Option<RangeInclusive<u64>>,
}

impl Appender {
    pub(super) fn new(directory: Arc<dyn DumpDirectory>) -> Self {
        let cursor = Some(Cursor::default());
        Self { directory, events: Vec::new(), event_bytes: 0, due: None, has_dump_ended: false, cursor }
    }

    /// Makes an append follow even if there are no effects, which finds out whether the files are current.
    pub(super) fn on_dump_ended(&mut self, now: Instant) {
        self.has_dump_ended = true;
        self.due = Some(now);
    }

    /// Takes new events from the feed, and begins an append if one is due.
    #[inline]
    pub(in crate::service) fn advance(&mut self, feed: &mut Feed, cx: &mut impl DhtContext) {
        // While an append is in progress, the effects wait in the feed, where they count towards its limit.
        let bytes_max = if self.cursor.is_some() { APPEND_BYTES_MAX } else { APPEND_BYTES };
        while self.event_bytes < bytes_max
            && let Some(event) = feed.next(Reader::AppendOnly)
        {
            self.event_bytes += event.bytes();
            self.events.push(event);
        }
        match self.due {
            None if self.events.is_empty() => {}
            None if self.event_bytes < APPEND_BYTES => {
                cx.set_timer_at(Timer::Append.id(), *self.due.insert(cx.now() + APPEND_DELAY))
            }
            Some(due) if due > cx.now() && self.event_bytes < APPEND_BYTES => {}
            _ => self.begin_append(cx),
        }
    }

    fn begin_append(&mut self, cx: &mut impl DhtContext) {
        let Some(mut cursor) = self.cursor.take() else { return };
        let directory = self.directory.clone();
        let events = core::mem::take(&mut self.events);
        self.event_bytes = 0;
        self.due = None;
        self.has_dump_ended = false;
        let work = move || {
            let status = cursor.append(events, &*directory);
            Parcel::new((cursor, status), 0)
        };
        cx.run_blocking(APPEND_WORK, Work::new(work));
    }

    /// Returns the status of the files, unless a dump has ended meanwhile.
    pub(super) fn on_work_done(&mut self, result: Parcel) -> Option<Status> {
        let (cursor, status) = result.open::<(Cursor, Status)>().expect("the work returns the cursor");
        self.cursor = Some(cursor);
        (!self.has_dump_ended).then_some(status)
    }
}

impl Cursor {
    fn append(&mut self, events: Vec<Event>, directory: &dyn DumpDirectory) -> Status {
        let mut commands = Vec::new();
        let mut requirement = Requirement::default();
        for event in events {
            let dumps = match event {
                Event::Record(_) if self.dumps.is_none() => continue,
                Event::Record(effects) => match self.translator.translate([effects], &mut commands) {
                    Ok(needed) => {
                        requirement = requirement.max(needed);
                        continue;
                    }
                    Err(_) => None,
                },
                Event::Point(id) => {
                    Some(self.dumps.as_ref().map_or(id.number, |dumps| *dumps.start())..=id.number)
                }
                Event::Lost => None,
            };
            // An error of this append shows again in the last one.
            drop(self.write(&commands, directory));
            commands.clear();
            *self = Self { translator: Translator::default(), dumps };
        }
        match self.write(&commands, directory) {
            Ok(sizes) => Status::Current(sizes, requirement),
            Err(cause) => Status::Outdated(cause),
        }
    }

    fn write(
        &self,
        commands: &[u8],
        directory: &dyn DumpDirectory,
    ) -> Result<AppendOnlySizes, Option<String>> {
        directory
            .append(commands, self.dumps.clone().ok_or(None)?)
            .map_err(|error| Some(error.to_string()))?
            .ok_or(None)
    }
}
