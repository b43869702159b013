//! Deletes entries with regard to the consumer groups that still refer to them: XDELEX, XACKDEL, and trimming with DELREF or ACKED.

use super::parse;
use crate::commands::args::Args;
use crate::keyspace::Keyspace;
use crate::keyspace::streams::StreamEditor;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::stream::{Id, Stream, Threshold};

/// The treatment of an entry that is to be deleted but is still pending in a group, or has not been delivered to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum References {
    /// The entry is deleted, and stays pending.
    #[default]
    Keep,
    /// The entry is deleted, and is no longer pending.
    Delete,
    /// The entry is not deleted.
    MustBeAcknowledged,
}

impl References {
    pub(super) fn parse(args: &Args<'_>, index: usize) -> Option<Self> {
        args.choice(
            index,
            &[("KEEPREF", Self::Keep), ("DELREF", Self::Delete), ("ACKED", Self::MustBeAcknowledged)],
        )
    }
}

/// The replies for one ID.
const MISSING: i64 = -1;
const DELETED: i64 = 1;
const STILL_REFERENCED: i64 = 2;

fn is_referenced(stream: &Stream, id: Id) -> bool {
    stream.groups().any(|group| group.position.last_id < id || group.pending(id).is_some())
}

fn acknowledge_in_all_groups(editor: &mut StreamEditor<'_, '_>, ids: &[Id]) {
    let groups: Vec<_> = editor.stream().groups().map(|group| group.name.clone()).collect();
    groups.iter().for_each(|group| _ = editor.acknowledge(group, ids));
}

/// Removes at most `limit` of the oldest entries, and returns their number. `references` must not be `Keep`.
pub(super) fn trim(
    editor: &mut StreamEditor<'_, '_>,
    threshold: Threshold,
    limit: usize,
    references: References,
) -> usize {
    let stream = editor.stream();
    let oldest = stream.entries().range(Id::MIN, Id::MAX).map(|entry| entry.id);
    let excess = stream.entries().excess(threshold).min(limit);
    if references == References::Delete {
        let ids: Vec<Id> = oldest.take(excess).collect();
        acknowledge_in_all_groups(editor, &ids);
        editor.trim(ids.len());
        return ids.len();
    }
    let delivered_to_all = stream.groups().map(|group| group.position.last_id).min().unwrap_or(Id::MAX);
    let is_old =
        |id: &Id| *id <= delivered_to_all && !matches!(threshold, Threshold::MinId(min) if *id >= min);
    let unneeded =
        oldest.take(limit).take_while(is_old).enumerate().filter(|(_, id)| !is_referenced(stream, *id));
    let removed: Vec<(usize, Id)> = unneeded.take(excess).collect();
    let leading = removed.iter().zip(0..).take_while(|((position, _), index)| position == index).count();
    let counters = stream.counters();
    editor.trim(leading);
    if leading < removed.len() {
        removed[leading..].iter().for_each(|(_, id)| _ = editor.delete(*id));
        // As in Redis, trimming does not change the greatest deleted ID.
        editor.set_counters(counters);
    }
    removed.len()
}

pub(super) fn xdelex(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    delete_entries(args, None, keyspace, reply)
}

pub(super) fn xackdel(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    delete_entries(args, Some(args.at(2)), keyspace, reply)
}

/// With a `group`, only the entries that are pending in that group are acknowledged and deleted.
fn delete_entries(
    args: &Args<'_>,
    group: Option<&[u8]>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) -> Result {
    let key = args.key(1, keyspace);
    let exists = keyspace.exists(key);
    keyspace.edit_stream(key, |editor| {
        let (references, words) = parse_options(args, 2 + usize::from(group.is_some()))?;
        reply.array(words.len());
        if !exists || group.is_some_and(|group| editor.stream().group(group).is_none()) {
            words.iter().for_each(|_| reply.integer(MISSING));
            return Ok(());
        }
        let ids: Vec<Id> = words.iter().map(|word| parse::id(word)).collect::<Result<_>>()?;
        let length = editor.stream().len();
        ids.into_iter().for_each(|id| reply.integer(delete_entry(editor, group, id, references)));
        if editor.stream().len() < length {
            editor.notify("xdel");
        }
        Ok(())
    })?
}

fn delete_entry(
    editor: &mut StreamEditor<'_, '_>,
    group: Option<&[u8]>,
    id: Id,
    references: References,
) -> i64 {
    if group.is_some_and(|group| editor.acknowledge(group, &[id]) != Some(1)) {
        return MISSING;
    }
    match references {
        References::MustBeAcknowledged if is_referenced(editor.stream(), id) => return STILL_REFERENCED,
        References::Delete => acknowledge_in_all_groups(editor, &[id]),
        References::MustBeAcknowledged | References::Keep => {}
    }
    if editor.delete(id).is_some() || group.is_some() { DELETED } else { MISSING }
}

/// Parses `[KEEPREF | DELREF | ACKED] IDS count id…`, in either order, and returns the IDs unparsed.
fn parse_options<'r>(args: &Args<'r>, mut index: usize) -> Result<(References, &'r [&'r [u8]])> {
    let (mut references, mut ids) = (None, None);
    while index < args.len() {
        if let Some(given) = References::parse(args, index).filter(|_| references.is_none()) {
            references = Some(given);
            index += 1;
        } else if parse::is_option(args, index, "IDS") {
            let count = args.count(index + 1, 1, "ERR Number of IDs must be a positive integer")?;
            let words = args.words[index + 2..].get(..count);
            ids = Some(words.ok_or("ERR The `numids` parameter must match the number of arguments")?);
            index += 2 + count;
        } else {
            return Err(Error::SYNTAX);
        }
    }
    Ok((references.unwrap_or_default(), ids.ok_or("ERR IDS option is required")?))
}
