//! Collects one core's events for the live view of the web page: loads, wave messages, task moves, reports and topology changes.
//!
//! Events are collected only while a client has an event stream open on some core, and are sent in bounded batches
//! several times per second. If there are too many wave messages, a batch holds only a sample of them, together with a count of the omitted
//! messages. This bounds the page's work even for a wave over ten thousand units.

use crate::topology::UnitId;
use crate::wave::message::MessageKind;
use crate::wave::{Missing, WaveId};
use core::fmt::Write as _;
use core::time::Duration;
use machine::{CoreId, Instant};
use std::collections::{BTreeMap, BTreeSet};

/// How often events are sent.
pub(crate) const INTERVAL: Duration = Duration::from_millis(100);

/// A batch lists at most this many wave messages, and at most this many task moves. If there are more messages, the batch keeps
/// only every second message, or every fourth, and so on, so that the sample still covers the whole wave. Moves beyond the limit
/// are counted but not listed.
const LINES_MAX: usize = 1500;

/// A batch holds at most this many notes, such as wave reports and topology changes. At the limit, a new note replaces the oldest.
const NOTES_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct LiveEvents {
    subscribers: BTreeSet<CoreId>,
    pending: Pending,
}

#[derive(Debug, Default)]
struct Pending {
    loads: BTreeMap<UnitId, u32>,
    sent: Vec<(WaveId, UnitId, UnitId, MessageKind)>,
    /// The number of all wave messages, including those omitted from `sent`.
    sent_count: u64,
    /// `sent` holds one in every 2^`sampling` messages.
    sampling: u32,
    moves: Vec<(UnitId, UnitId)>,
    moves_more: u64,
    notes: Vec<String>,
}

impl LiveEvents {
    /// Records whether any client has an event stream open on `core`.
    pub(crate) fn subscribe(&mut self, core: CoreId, has_listeners: bool) {
        if has_listeners {
            self.subscribers.insert(core);
        } else {
            self.subscribers.remove(&core);
        }
    }

    pub(crate) fn subscribers(&self) -> impl Iterator<Item = CoreId> + '_ {
        self.subscribers.iter().copied()
    }

    /// Whether any client has an event stream open, on any core. If none has, events are not collected.
    pub(crate) fn is_watched(&self) -> bool {
        !self.subscribers.is_empty()
    }

    pub(crate) fn is_pending(&self) -> bool {
        let Pending { loads, sent, moves, notes, .. } = &self.pending;
        self.is_watched() && !(loads.is_empty() && sent.is_empty() && moves.is_empty() && notes.is_empty())
    }

    pub(crate) fn load_changed(&mut self, unit: UnitId, tasks: u32) {
        if self.is_watched() {
            self.pending.loads.insert(unit, tasks);
        }
    }

    pub(crate) fn message_sent(&mut self, wave: WaveId, from: UnitId, to: UnitId, kind: MessageKind) {
        let pending = &mut self.pending;
        if pending.sent_count.is_multiple_of(1 << pending.sampling) {
            if pending.sent.len() >= LINES_MAX {
                let mut index = 0;
                pending.sent.retain(|_| {
                    index += 1;
                    index % 2 == 1
                });
                pending.sampling += 1;
            }
            pending.sent.push((wave, from, to, kind));
        }
        pending.sent_count += 1;
    }

    pub(crate) fn task_moved(&mut self, from: UnitId, to: UnitId) {
        if !self.is_watched() {
            return;
        }
        if self.pending.moves.len() < LINES_MAX {
            self.pending.moves.push((from, to));
        } else {
            self.pending.moves_more += 1;
        }
    }

    pub(crate) fn gave_up(&mut self, wave: WaveId, missing: Missing) {
        let (by, unit, reason) = (missing.by.0, missing.unit.0, missing.reason.name());
        self.note(|| {
            format!(
                "{{\"what\":\"gave_up\",\"wave\":\"{wave}\",\"by\":{by},\"unit\":{unit},\"why\":\"{reason}\"}}"
            )
        });
    }

    /// Adds a note, which is any event other than a load, a wave message or a task move. `json` must return a JSON object whose
    /// `what` field gives the kind of event. `json` is called only if a client has an event stream open.
    pub(crate) fn note(&mut self, json: impl FnOnce() -> String) {
        if !self.is_watched() {
            return;
        }
        if self.pending.notes.len() >= NOTES_MAX {
            self.pending.notes.remove(0);
        }
        self.pending.notes.push(json());
    }

    /// Removes all pending events and returns them as one JSON object.
    pub(crate) fn take(&mut self, now: Instant) -> String {
        let pending = core::mem::take(&mut self.pending);
        let sent_more = pending.sent_count - pending.sent.len() as u64;
        let mut text = format!("{{\"at_us\":{}", now.nanos() / 1000);
        list(&mut text, "loads", pending.loads.iter(), |(unit, tasks)| format!("[{},{tasks}]", unit.0));
        list(&mut text, "wrote", pending.sent.iter(), |(wave, from, to, kind)| {
            format!("[\"{wave}\",{},{},\"{}\"]", from.0, to.0, kind.name())
        });
        list(&mut text, "moves", pending.moves.iter(), |(from, to)| format!("[{},{}]", from.0, to.0));
        list(&mut text, "notes", pending.notes.iter(), Clone::clone);
        let _ = write!(text, ",\"wrote_more\":{sent_more},\"moves_more\":{}}}", pending.moves_more);
        text
    }
}

/// Appends the field `name` with a JSON array of the items in `all`. Appends nothing if there are no items.
fn list<T>(text: &mut String, name: &str, all: impl Iterator<Item = T>, each: impl Fn(T) -> String) {
    let parts: Vec<String> = all.map(each).collect();
    if !parts.is_empty() {
        let _ = write!(text, ",\"{name}\":[{}]", parts.join(","));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn take_returns_a_bounded_json_batch_and_clears_it() {
        let mut events = LiveEvents::default();
        events.subscribe(CoreId(0), true);
        let wave = WaveId { initiator: UnitId(1), number: 2 };
        for unit in 0..4 * LINES_MAX as u32 {
            events.message_sent(wave, UnitId(1), UnitId(unit), MessageKind::Explore);
        }
        events.load_changed(UnitId(3), 4);
        events.load_changed(UnitId(3), 5);
        events.task_moved(UnitId(0), UnitId(9));
        (0..NOTES_MAX + 1).for_each(|number| events.note(|| format!("{{\"what\":{number}}}")));
        let value: serde_json::Value = serde_json::from_str(&events.take(Instant::from_nanos(7000))).unwrap();
        assert_eq!(value["at_us"], 7);
        assert_eq!(value["loads"], serde_json::json!([[3, 5]]));
        let sent = value["wrote"].as_array().unwrap();
        assert!((LINES_MAX / 2..=LINES_MAX).contains(&sent.len()));
        assert_eq!(sent.len() as u64 + value["wrote_more"].as_u64().unwrap(), 4 * LINES_MAX as u64);
        assert!(
            sent.last().unwrap()[2].as_u64().unwrap() > 3 * LINES_MAX as u64,
            "the sample should include the end of the wave"
        );
        assert_eq!(sent[0], serde_json::json!(["1.2", 1, 0, "out"]));
        assert_eq!(value["notes"][0]["what"], 1);
        assert!(!events.is_pending());
    }
}
