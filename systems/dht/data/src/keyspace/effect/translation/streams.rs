//! Translates the effects on streams.

use super::commands::{KeyCommands, REQUEST_WORDS};
use super::stream_requests::{StreamRequests, argument, write_window};
use super::{NeedsSnapshot, Requirement, Result, next_change, text};
use crate::config::message_window::MessageWindow;
use crate::keyspace::effect::Effect;
use crate::keyspace::effect::streams::StreamEffect;
use crate::values::stream::{Counters, Delivery, Id, Position};
use std::collections::{BTreeMap, BTreeSet};

/// Translates one change. `later` has the effects that follow it.
pub(super) fn translate(effect: StreamEffect<'_>, mut later: &[u8], key: &mut KeyCommands<'_, '_>) -> Result {
    let name = key.name;
    match effect {
        StreamEffect::Add { id, words } => key.write("XADD", &[&[&*text(id)], &*words.items()].concat()),
        StreamEffect::Trim { remaining, .. } => {
            key.write("XTRIM", &[b"MAXLEN", &text(remaining.ok_or(NeedsSnapshot)?)])
        }
        StreamEffect::Delete(id) => key.add("XDEL", &[&text(id)]),
        StreamEffect::Counters(Counters { last_id, max_deleted_id, entries_added }) => {
            let added = argument(entries_added);
            let max_deleted = text(max_deleted_id.min(last_id));
            key.write(
                "XSETID",
                &[&text(last_id), b"ENTRIESADDED", added.as_bytes(), b"MAXDELETEDID", &max_deleted],
            );
        }
        StreamEffect::Group { group, position: Position { last_id, entries_read }, is_new } => {
            let (id, read) = (text(last_id), entries_read.map_or_else(|| "-1".to_owned(), argument));
            let read = read.as_bytes();
            if is_new.ok_or(NeedsSnapshot)? {
                key.write_words(&[b"XGROUP", b"CREATE", name, group, &id, b"MKSTREAM", b"ENTRIESREAD", read]);
            } else {
                key.write_words(&[b"XGROUP", b"SETID", name, group, &id, b"ENTRIESREAD", read]);
            }
        }
        StreamEffect::RemoveGroup(group) => key.write_words(&[b"XGROUP", b"DESTROY", name, group]),
        StreamEffect::Consumer { group, consumer, .. } => {
            // XCLAIM creates its consumer.
            let is_claiming = matches!(next_on_stream(&mut later),
                Some(StreamEffect::Assign { group: of, consumer: to, .. }) if (of, to) == (group, consumer));
            if !is_claiming {
                key.write_words(&[b"XGROUP", b"CREATECONSUMER", name, group, consumer]);
            }
        }
        StreamEffect::RemoveConsumer { group, consumer } => {
            key.write_words(&[b"XGROUP", b"DELCONSUMER", name, group, consumer])
        }
        StreamEffect::Assign { group, consumer, deliveries } => {
            let are_alike =
                |one: &Delivery, other: &Delivery| (one.time_ms, one.count) == (other.time_ms, other.count);
            for alike in deliveries.items().chunk_by(are_alike) {
                let [time, count] =
                    [alike[0].time_ms, alike[0].count].map(|number| argument(number).into_bytes());
                let options: [&[u8]; 6] = [b"TIME", &time, b"RETRYCOUNT", &count, b"FORCE", b"JUSTID"];
                let ids = Vec::from_iter(alike.iter().map(|delivery| delivery.id));
                write_with_ids("XCLAIM", &[group, consumer, b"0"], &ids, &options, key);
            }
        }
        StreamEffect::Acknowledge { group, ids } => write_with_ids("XACK", &[group], &ids.items(), &[], key),
        StreamEffect::Window(window) => {
            key.require(Requirement::Producers);
            write_window(name, window, &mut visitor(key));
        }
        StreamEffect::Remember { message, id } => {
            key.require(Requirement::Producers);
            key.write("XIDMPRECORD", &[message.producer, message.name, &text(id)]);
        }
        // Redis forgets expired messages by itself.
        StreamEffect::Forget | StreamEffect::Totals(_) => {}
    }
    Ok(())
}

fn write_with_ids(
    command: &str,
    before: &[&[u8]],
    ids: &[Id],
    after: &[&[u8]],
    key: &mut KeyCommands<'_, '_>,
) {
    for ids in ids.chunks(REQUEST_WORDS) {
        let ids = Vec::from_iter(ids.iter().map(text));
        key.write(command, &[before, &Vec::from_iter(ids.iter().map(Vec::as_slice)), after].concat());
    }
}

/// If the leading effects create a stream under a key that was just deleted, translates them and advances past them. They cannot be
/// translated one by one, because no command creates an empty stream, or makes an entry pending that the stream no longer has.
pub(super) fn translate_whole_value(effects: &mut &[u8], key: &mut KeyCommands<'_, '_>) -> Result {
    let value = Vec::from_iter(core::iter::from_fn(|| next_on_stream(effects)));
    if value.is_empty() {
        return Ok(());
    }
    let mut requests = describe(&value, key).ok_or(NeedsSnapshot)?;
    let mut ids = Vec::new();
    for effect in &value {
        if let StreamEffect::Add { id, words } = *effect {
            requests.write_entry(pair(id), &words.items(), &mut visitor(key));
            ids.push(id);
        }
    }
    requests.finish(&mut visitor(key));
    // No command can recreate a message whose entry was deleted.
    value
        .into_iter()
        .filter(|effect| matches!(effect, StreamEffect::Remember { id, .. } if ids.binary_search(id).is_ok()))
        .try_for_each(|effect| translate(effect, &[], key))
}

/// Collects everything about a new stream but its entries and messages. Returns `None` if the effects are only a part of the stream.
fn describe(value: &[StreamEffect<'_>], key: &mut KeyCommands<'_, '_>) -> Option<StreamRequests> {
    #[derive(Default)]
    struct Group<'a> {
        position: Position,
        consumers: BTreeSet<&'a [u8]>,
        pending: Vec<(&'a [u8], Delivery)>,
    }
    let mut groups = BTreeMap::<&[u8], Group<'_>>::new();
    let mut counters = None;
    let mut window = MessageWindow::STANDARD;
    for effect in value {
        match *effect {
            StreamEffect::Counters(latest) => counters = Some(latest),
            StreamEffect::Window(latest) => window = latest,
            StreamEffect::Group { group, position, .. } => {
                groups.entry(group).or_default().position = position
            }
            StreamEffect::Consumer { group, consumer, .. } => {
                _ = groups.get_mut(group)?.consumers.insert(consumer)
            }
            StreamEffect::Assign { group, consumer, deliveries } => groups
                .get_mut(group)?
                .pending
                .extend(deliveries.items().iter().map(|delivery| (consumer, *delivery))),
            StreamEffect::Add { .. } | StreamEffect::Remember { .. } | StreamEffect::Totals(_) => {}
            _ => return None,
        }
    }
    let Counters { last_id, max_deleted_id, entries_added } = counters?;
    let mut requests = StreamRequests::new(key.name, pair(last_id), pair(max_deleted_id), entries_added);
    requests.set_window(window);
    if window != MessageWindow::STANDARD {
        key.require(Requirement::Producers);
    }
    for (name, Group { position, consumers, pending }) in groups {
        let consumers = consumers.into_iter().map(Vec::from).collect();
        let index = requests.add_group(name, pair(position.last_id), position.entries_read, consumers);
        for (consumer, Delivery { id, time_ms, count }) in pending {
            requests.add_pending(index, pair(id), consumer, time_ms, count);
        }
    }
    Some(requests)
}

/// Advances past the first effect, and returns it, if it changes a stream.
fn next_on_stream<'a>(effects: &mut &'a [u8]) -> Option<StreamEffect<'a>> {
    let mut rest = *effects;
    let Effect::OnStream(effect) = next_change(&mut rest)? else { return None };
    *effects = rest;
    Some(effect)
}

fn visitor(key: &mut KeyCommands<'_, '_>) -> impl FnMut(&[&[u8]]) -> bool {
    |words| {
        key.write_words(words);
        true
    }
}

fn pair(id: Id) -> (u64, u64) {
    (id.ms, id.seq)
}
