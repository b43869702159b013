//! The model's stream commands. Every ID has the sequence number 0, and a stream has at most one group, named `group`.

use super::{Database, Outcome, Value, integer, unknown};
use crate::resp::{Bytes, Reply};
use std::collections::BTreeMap;

const ID_TOO_SMALL: &str = "ERR The ID specified in XADD is equal or smaller than the target stream top item";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stream {
    pub(crate) entries: BTreeMap<i64, Vec<Bytes>>,
    pub(crate) last_id: i64,
    pub(crate) group: Option<Group>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Group {
    pub(crate) last_id: i64,
    /// The consumer of each pending entry.
    pub(crate) pending: BTreeMap<i64, Bytes>,
}

pub(super) fn execute(database: &mut Database, words: &[&[u8]]) -> Outcome {
    let key = match *words {
        [b"XGROUP", _, key, ..] | [b"XREADGROUP", .., key, _] | [_, key, ..] => key,
        _ => unknown(words),
    };
    let stored = database.stream(key)?;
    let mut stream = stored.clone().unwrap_or_default();
    let reply = execute_on_stream(&mut stream, words)?;
    if stored.is_some() || stream != Stream::default() {
        database.update(key, Value::Stream(stream));
    }
    Ok(reply)
}

fn execute_on_stream(stream: &mut Stream, words: &[&[u8]]) -> Outcome {
    let Stream { entries, last_id, group } = stream;
    Ok(match *words {
        [b"XADD", _, id, ref fields @ ..] => {
            if integer(id) <= *last_id {
                return Err(ID_TOO_SMALL);
            }
            *last_id = integer(id);
            entries.insert(*last_id, fields.iter().map(Bytes::new).collect());
            id_reply(*last_id)
        }
        [b"XLEN", _] => Reply::count(entries.len()),
        [b"XRANGE", _, start, b"+"] => {
            Reply::Array(entries.range(integer(start)..).map(entry_reply).collect())
        }
        [b"XDEL", _, ref ids @ ..] => {
            Reply::count(ids.iter().filter_map(|id| entries.remove(&integer(id))).count())
        }
        [b"XTRIM", _, b"MAXLEN", length] => {
            let excess = entries.len().saturating_sub(integer(length) as usize);
            Reply::count((0..excess).filter_map(|_| entries.pop_first()).count())
        }
        [b"XGROUP", b"CREATE", _, b"group", b"0", b"MKSTREAM"] => {
            if group.is_some() {
                return Err("BUSYGROUP Consumer Group name already exists");
            }
            *group = Some(Group::default());
            Reply::ok()
        }
        [b"XACK", _, b"group", ref ids @ ..] => {
            Reply::count(ids.iter().filter_map(|id| group.as_mut()?.pending.remove(&integer(id))).count())
        }
        [b"XREADGROUP", b"GROUP", b"group", consumer, b"COUNT", count, b"STREAMS", key, b">"] => {
            let Some(group) = group else {
                let key = String::from_utf8_lossy(key);
                return Ok(Reply::Error(format!(
                    "NOGROUP No such key '{key}' or consumer group 'group' in XREADGROUP with GROUP option"
                )));
            };
            let new: Vec<_> = entries.range(group.last_id + 1..).take(integer(count) as usize).collect();
            let Some((last, _)) = new.last() else { return Ok(Reply::NilArray) };
            group.last_id = **last;
            group.pending.extend(new.iter().map(|(id, _)| (**id, Bytes::new(consumer))));
            let new = Reply::Array(new.into_iter().map(entry_reply).collect());
            let pair = vec![Reply::Bulk(Bytes::new(key)), new];
            Reply::Array(vec![Reply::Array(pair.clone())]).or_in_resp3("%1", pair)
        }
        _ => unknown(words),
    })
}

fn id_reply(id: i64) -> Reply {
    Reply::Bulk(Bytes::new(format!("{id}-0")))
}

fn entry_reply((id, fields): (&i64, &Vec<Bytes>)) -> Reply {
    Reply::Array(vec![id_reply(*id), Reply::strings(fields.clone())])
}
