//! The commands on streams.

mod claims;
mod entries;
mod groups;
mod idempotence;
mod info;
mod lag;
mod parse;
mod ranges;
mod read;
mod references;
mod release;
mod replies;

use crate::commands::row::*;
use crate::commands::server_command::ServerCommand::Help;

const AFTER_STREAMS: &KeyOptions =
    &KeyOptions { keyword: Some("STREAMS"), is_half: true, positions: read::key_positions };
const READS_SECOND: &[KeySpec] = &[key(2, "RO access")];

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "stream", categories: &["stream"], commands: &[
    on_keys("xack", -4, WRITE | FAST, UPDATES, groups::xack, "Acknowledges entries, so that they are no longer pending."),
    on_keys("xackdel", -6, WRITE | FAST, &[key(1, "RW update delete")], references::xackdel, "Acknowledges entries and deletes them."),
    on_keys("xadd", -5, WRITE | DENYOOM | FAST, UPDATES, entries::xadd, "Appends an entry to a stream, and optionally trims it."),
    on_keys("xautoclaim", -6, WRITE | FAST | COPIES, DELETES, claims::xautoclaim, "Finds idle pending entries and claims them."),
    on_keys("xcfgset", -2, WRITE | FAST, UPDATES, idempotence::xcfgset, "Sets the limits within which XADD recognizes a repeated message."),
    on_keys("xclaim", -6, WRITE | FAST | COPIES, UPDATES, claims::xclaim, "Transfers pending entries to a consumer."),
    on_keys("xdel", -3, WRITE | FAST, DELETES, entries::xdel, "Deletes entries."),
    on_keys("xdelex", -5, WRITE | FAST, DELETES, references::xdelex, "Deletes entries, with regard to the groups that refer to them."),
    container("xgroup", "Manages consumer groups."),
    on_keys("xgroup|create", -5, WRITE | DENYOOM, &[key(2, "RW insert")], groups::create, "Creates a consumer group."),
    on_keys("xgroup|createconsumer", 5, WRITE | DENYOOM, &[key(2, "RW insert")], groups::create_consumer, "Creates a consumer."),
    on_keys("xgroup|delconsumer", 5, WRITE, &[key(2, "RW delete")], groups::delete_consumer, "Deletes a consumer and its pending entries."),
    on_keys("xgroup|destroy", 4, WRITE, &[key(2, "RW delete")], groups::destroy, "Deletes a consumer group."),
    on_server("xgroup|help", 2, LOADING | STALE, |_| Ok(Help("xgroup")), "Lists the subcommands."),
    on_keys("xgroup|setid", -5, WRITE, &[key(2, "RW update")], groups::set_id, "Sets the last delivered ID of a consumer group."),
    on_keys("xidmprecord", 5, WRITE | DENYOOM | FAST, UPDATES, idempotence::xidmprecord, "Records which message has added an entry."),
    container("xinfo", "Inspects a stream."),
    on_keys("xinfo|consumers", 4, READONLY, READS_SECOND, info::consumers, "Describes the consumers of a group."),
    on_keys("xinfo|groups", 3, READONLY, READS_SECOND, info::groups, "Describes the consumer groups of a stream."),
    on_server("xinfo|help", 2, LOADING | STALE, |_| Ok(Help("xinfo")), "Lists the subcommands."),
    on_keys("xinfo|stream", -3, READONLY, READS_SECOND, info::stream, "Describes a stream."),
    on_keys("xlen", 2, READONLY | FAST, INSPECTS, entries::xlen, "Returns the number of entries."),
    on_keys("xnack", -7, WRITE | FAST, UPDATES, release::xnack, "Releases pending entries, so that any consumer can claim them at once."),
    on_keys("xpending", -3, READONLY, READS, info::xpending, "Returns the pending entries of a group, or a summary of them."),
    on_keys("xrange", -4, READONLY, READS, ranges::xrange, "Returns the entries in a range of IDs."),
    blocking("xread", -4, READONLY, &[in_options(1, AFTER_STREAMS, "RO access")], read::xread, "Returns entries after an ID."),
    blocking("xreadgroup", -7, WRITE | COPIES, &[in_options(4, AFTER_STREAMS, "RO access")], read::xreadgroup,
        "Delivers new or pending entries to a consumer."),
    on_keys("xrevrange", -4, READONLY, READS, ranges::xrevrange, "Returns the entries in a range of IDs, the newest first."),
    on_keys("xsetid", -3, WRITE | DENYOOM | FAST, UPDATES, entries::xsetid, "Sets the last ID and the counters of a stream."),
    on_keys("xtrim", -4, WRITE, DELETES, entries::xtrim, "Deletes the oldest entries."),
]};
