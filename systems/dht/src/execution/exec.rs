//! Executes the commands of an EXEC, once all their keys are on this core.

use crate::execution::call;
use crate::execution::ownership::check_served;
use crate::execution::transaction::WatchedKeys;
use dht_data::commands::request::Request;
use dht_data::commands::row::WRITE;
use dht_data::config::Limits;
use dht_data::keyspace::Keyspace;
use dht_data::protocol::buffer::Buffer;
use dht_data::protocol::errors::{Error, Result};
use dht_data::protocol::reply::{Reply, ReplyFormat};

/// The size limit for the reply to an EXEC, in bytes. Once it is reached, the remaining reads return an error. The remaining writes are
/// still executed, but an error replaces any reply longer than `SHORT_REPLY_MAX`.
pub(super) const EXEC_REPLY_MAX: usize = 1 << 30;
/// The maximum length of a status or integer reply, in bytes.
const SHORT_REPLY_MAX: usize = 64;

/// Ends the client's watches and begins the reply to its EXEC. Returns whether the commands are to be executed.
pub(super) fn open(
    count: usize,
    watched: &WatchedKeys,
    admission: Result,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) -> Result<bool> {
    let mut is_unchanged = true;
    for (database, name) in watched {
        is_unchanged &= !keyspace.unwatch(keyspace.key(name).in_database(*database));
    }
    admission.map_err(|error| error.aborts_exec())?;
    if is_unchanged {
        reply.array(count)
    } else {
        reply.resp().null_array()
    }
    Ok(is_unchanged)
}

/// Executes one data command, and appends its reply to a buffer that should not grow beyond `length_max` bytes.
#[inline]
pub(super) fn execute_one(
    request: &Request<'_>,
    limits: &Limits,
    keyspace: &mut Keyspace<'_>,
    format: ReplyFormat,
    length_max: usize,
    into: &mut Buffer,
) -> Result {
    let has_room = into.charged_len() < length_max;
    Reply::write(into, format, |reply| {
        if !has_room && !request.command.has(WRITE) {
            return Err(Error::REPLY_TOO_LONG);
        }
        check_served(request, keyspace)?;
        let first_key = request.command.has_one_key.then(|| keyspace.locate(request.slot, request.words[1]));
        call(request, limits, first_key, keyspace, reply)?;
        reply.check_length(if has_room { usize::MAX } else { SHORT_REPLY_MAX })
    })
}
