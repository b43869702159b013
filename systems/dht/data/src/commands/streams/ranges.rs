//! XRANGE and XREVRANGE, and the replies that list a range of entries.

use super::parse::{self, is_option};
use super::replies::write_entry;
use crate::commands::args::Args;
use crate::commands::long_replies::continue_later;
use crate::keyspace::{Key, Keyspace};
use crate::protocol::continuation::{Output, STEP_BYTES};
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::stream::{Entry, Id, Stream};

/// Selects the entries whose IDs lie between `start` and `end`, inclusive, up to a maximum of `count` entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct Selection {
    pub(super) start: Id,
    pub(super) end: Id,
    pub(super) count: usize,
    pub(super) is_reversed: bool,
}

impl Selection {
    /// Writes the selected entries as an array, which is empty if the key does not exist.
    pub(super) fn write(
        mut self,
        key: Key<'_>,
        keyspace: &mut Keyspace<'_>,
        reply: &mut Reply<'_>,
    ) -> Result {
        let Some(stream) = keyspace.stream(key)? else {
            reply.array(0);
            return Ok(());
        };
        self.count = stream.entries().count(self.start, self.end, self.count);
        reply.array(self.count);
        // A long reply is written in steps of about `STEP_BYTES`. XREAD lists many streams in one reply, so earlier streams may have used
        // up the first step. In that case, all entries of this stream are left to `continue_later`.
        if reply.check_length(STEP_BYTES).is_ok() {
            self.write_some(stream, &mut reply.first_step());
        }
        if self.count > 0 {
            continue_later(key, keyspace, reply, self.count, move |stream, output| {
                self.write_some(stream, output)
            });
        }
        Ok(())
    }

    /// Writes the next entries and removes them from the selection. Returns whether all selected entries have been written.
    fn write_some(&mut self, stream: &Stream, output: &mut Output<'_>) -> bool {
        let Self { start, end, count, is_reversed } = *self;
        let mut last = start;
        let write = |entry: Entry<'_>, into: &mut wire::resp::Writer<'_>| {
            last = entry.id;
            write_entry(entry, into);
        };
        if is_reversed {
            self.count -= output.fill(stream.entries().range_back(start, end).take(count), write);
            self.end = last.previous().unwrap_or(Id::MIN);
        } else {
            self.count -= output.fill(stream.entries().range(start, end).take(count), write);
            self.start = last.next().unwrap_or(Id::MAX);
        }
        self.count == 0
    }
}

pub(super) fn xrange(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    write_range(args, keyspace, reply, false)
}

pub(super) fn xrevrange(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    write_range(args, keyspace, reply, true)
}

fn write_range(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    is_reversed: bool,
) -> Result {
    let (start, end) = if is_reversed { (3, 2) } else { (2, 3) };
    let (start, end) = (parse::start(args.at(start))?, parse::end(args.at(end))?);
    let mut count = usize::MAX;
    for index in (4..args.len()).step_by(2) {
        if !is_option(args, index, "COUNT") {
            return Err(Error::SYNTAX);
        }
        count = parse::clamped_count(args, index + 1)?;
    }
    let key = args.key(1, keyspace);
    if count == 0 && keyspace.stream(key)?.is_some() {
        reply.resp().null_array();
        return Ok(());
    }
    Selection { start, end, count, is_reversed }.write(key, keyspace, reply)
}
