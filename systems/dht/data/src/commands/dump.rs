//! DUMP, which returns a value in the format that RESTORE reads.

use crate::commands::args::Args;
use crate::commands::row::*;
use crate::keyspace::Keyspace;
use crate::protocol::errors::Result;
use crate::protocol::reply::Reply;
use crate::rdb;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "generic", categories: &["keyspace"], commands: &[
    on_keys("dump", 2, READONLY | COPIES, READS, dump, "Returns a value in the format of RESTORE."),
]};

/// A payload of up to this many bytes is copied into the reply buffer. A longer payload is attached to the reply as a blob, without a copy.
const COPIED_MAX: usize = 16 * 1024;

fn dump(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    match keyspace.read(key).map(rdb::write::dump) {
        Some(payload) if payload.len() > COPIED_MAX => reply.blob(payload.into()),
        payload => reply.optional(payload.as_deref()),
    }
    Ok(())
}
