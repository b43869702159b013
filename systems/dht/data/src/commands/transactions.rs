//! MULTI, EXEC and WATCH. The service stores each client's queued commands. A watch is stored on the core that owns the watched key.

use crate::commands::row::*;
use crate::commands::server_command::ServerCommand;

const ANY_TIME: Flags = NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "transactions", categories: &["transaction"], commands: &[
    on_server("discard", 1, ANY_TIME, |_| Ok(ServerCommand::Discard), "Drops the queued commands."),
    on_server("exec", 1, NOSCRIPT | LOADING | STALE | SKIP_SLOWLOG, |_| Ok(ServerCommand::Exec), "Executes the queued commands atomically."),
    on_server("multi", 1, ANY_TIME, |_| Ok(ServerCommand::Multi), "Begins to queue commands."),
    on_server("unwatch", 1, ANY_TIME, |_| Ok(ServerCommand::Unwatch), "Stops watching all keys."),
    on_server("watch", -2, ANY_TIME, |args| Ok(ServerCommand::Watch(&args.words[1..])), "Makes the next EXEC fail if any of the keys changes.").with_keys(&[every(1, "RO")]),
    on_keys("watch-key", 2, INTERNAL, INSPECTS, |args, keyspace, _| { keyspace.watch(args.key(1, keyspace)); Ok(()) }, ""),
    on_keys("unwatch-key", 2, INTERNAL, INSPECTS, |args, keyspace, _| { keyspace.unwatch(args.key(1, keyspace)); Ok(()) }, ""),
    on_keys("retry-wait", 2, INTERNAL, INSPECTS, |args, keyspace, _| { keyspace.signal_waiters(args.key(1, keyspace)); Ok(()) }, ""),
    on_keys("end-wait", 2, INTERNAL, INSPECTS, |args, keyspace, _| { keyspace.remove_ended_waiters(args.key(1, keyspace), 1); Ok(()) }, ""),
]};
