//! XGROUP and XACK.

use super::parse::{self, is_option};
use super::replies::{no_group, subcommand_syntax};
use crate::commands::args::Args;
use crate::keyspace::Keyspace;
use crate::keyspace::streams::StreamEditor;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::stream::NOBODY;
use crate::values::stream::{Activity, Group, Id, Position};
use smallvec::SmallVec;

const KEY_REQUIRED: Error = Error::new(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an \
     empty stream automatically.",
);

/// The options of XGROUP CREATE and XGROUP SETID.
#[derive(Debug, Default)]
struct Options {
    makes_stream: bool,
    entries_read: Option<u64>,
}

impl Options {
    fn parse(args: &Args<'_>) -> Result<Self> {
        let mut options = Self::default();
        let mut index = 4;
        while index < args.len() {
            if args.is(index, "MKSTREAM") && args.is(0, "CREATE") {
                options.makes_stream = true;
            } else if is_option(args, index, "ENTRIESREAD") {
                index += 1;
                options.entries_read = match args.integer(index)? {
                    ..-1 => return Err("ERR value for ENTRIESREAD must be positive or -1".into()),
                    count => count.try_into().ok(),
                };
            } else {
                return Err(subcommand_syntax(args, "XGROUP"));
            }
            index += 1;
        }
        Ok(options)
    }
}

/// Calls `edit` on the stream at the key of an XGROUP subcommand. The stream must exist unless `makes_stream` is true.
fn edit(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    makes_stream: bool,
    edit: impl FnOnce(&mut StreamEditor<'_, '_>) -> Result,
) -> Result {
    let key = args.key(1, keyspace);
    if makes_stream || keyspace.exists(key) { keyspace.edit_stream(key, edit)? } else { Err(KEY_REQUIRED) }
}

fn existing_group<'e>(args: &Args<'_>, editor: &'e StreamEditor<'_, '_>) -> Result<&'e Group> {
    editor.stream().group(args.at(2)).ok_or_else(|| no_group(args))
}

/// As since Redis 8.2, a group cannot have read more entries than were added, because its lag would then be negative.
fn set_position(args: &Args<'_>, editor: &mut StreamEditor<'_, '_>, last_id: Id, entries_read: Option<u64>) {
    let entries_read = entries_read.map(|read| read.min(editor.stream().counters().entries_added));
    editor.set_group(args.at(2), Position { last_id, entries_read });
}

pub(super) fn create(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let Options { makes_stream, entries_read } = Options::parse(args)?;
    edit(args, keyspace, makes_stream, |editor| {
        args.check_subcommand_length(7, "XGROUP")?;
        let last_id =
            if args.is(3, "$") { editor.stream().counters().last_id } else { parse::id(args.at(3))? };
        if editor.stream().group(args.at(2)).is_some() {
            return Err("BUSYGROUP Consumer Group name already exists".into());
        }
        set_position(args, editor, last_id, entries_read);
        editor.configure_if_new();
        editor.notify("xgroup-create");
        reply.ok();
        Ok(())
    })
}

pub(super) fn set_id(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let entries_read = Options::parse(args)?.entries_read;
    keyspace.signal_waiters(args.key(1, keyspace));
    edit(args, keyspace, false, |editor| {
        existing_group(args, editor)?;
        args.check_subcommand_length(6, "XGROUP")?;
        let last_id =
            if args.is(3, "$") { editor.stream().counters().last_id } else { parse::bound(args.at(3), 0)? };
        set_position(args, editor, last_id, entries_read);
        editor.notify("xgroup-setid");
        reply.ok();
        Ok(())
    })
}

pub(super) fn destroy(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    keyspace.signal_waiters(args.key(1, keyspace));
    edit(args, keyspace, false, |editor| {
        reply.integer(editor.remove_group(args.at(2)).is_some());
        editor.notify("xgroup-destroy");
        Ok(())
    })
}

pub(super) fn create_consumer(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let activity = Activity { seen_ms: keyspace.clock_ms, active_ms: None };
    edit(args, keyspace, false, |editor| {
        let is_new = existing_group(args, editor)?.consumer(args.at(3)).is_none();
        if is_new {
            editor.set_consumer(args.at(2), args.at(3), activity);
            editor.notify("xgroup-createconsumer");
        }
        reply.integer(is_new);
        Ok(())
    })
}

pub(super) fn delete_consumer(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    edit(args, keyspace, false, |editor| {
        let group = existing_group(args, editor)?;
        // The hidden owner of released entries cannot be deleted.
        if args.at(3) == NOBODY && group.listed_consumers().next().is_none_or(|first| *first.name != *NOBODY)
        {
            reply.count(0);
            return Ok(());
        }
        reply.count(group.consumer(args.at(3)).map_or(0, |consumer| consumer.pending_count()));
        editor.remove_consumer(args.at(2), args.at(3));
        editor.notify("xgroup-delconsumer");
        Ok(())
    })
}

pub(super) fn xack(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    keyspace.edit_stream(args.key(1, keyspace), |editor| {
        let ids: SmallVec<Id, 8> = match editor.stream().group(args.at(2)) {
            Some(_) => args.from(3).map(parse::id).collect::<Result<_>>()?,
            None => SmallVec::new(),
        };
        reply.count(editor.acknowledge(args.at(2), &ids).unwrap_or(0));
        Ok(())
    })?
}

/// Notes that a consumer has tried to read or claim entries, and whether it got any. The consumer is created if it does not exist.
pub(super) fn note_attempt(
    editor: &mut StreamEditor<'_, '_>,
    group: &[u8],
    consumer: &[u8],
    now_ms: u64,
    is_success: bool,
) {
    let old = editor
        .stream()
        .group(group)
        .and_then(|group| group.consumer(consumer))
        .map(|consumer| consumer.activity);
    let active_ms = if is_success { Some(now_ms) } else { old.and_then(|old| old.active_ms) };
    let new = Activity { seen_ms: now_ms, active_ms };
    if old != Some(new) {
        editor.set_consumer(group, consumer, new);
    }
    if old.is_none() {
        editor.notify("xgroup-createconsumer");
    }
}
