//! Executes data commands on the cores that own their keys.
//!
//! A command on one key is executed at once if this core owns the key. Otherwise it is sent to the owner at the end of the turn, either
//! alone or in a [`run`] with the rest of its pipeline. In this module, a [`transaction`] is not limited to MULTI and EXEC: it executes any
//! command or EXEC that needs keys of several cores, and any command that must wait because its slot is locked. This layer has no access to
//! the state of client connections. Each reply is addressed by its connection and by a ticket that identifies the request on that
//! connection. Replies go through the [`outbox`].
//!
//! Each module is a subsystem that owns its state, and takes the [`dataset`], the outbox and whatever else it needs as arguments. No
//! subsystem refers to the [`engine`], which owns them all, passes events to them and acts on their outcomes.

pub(crate) mod blocking;
mod checks;
mod claims;
mod clock;
mod dataset;
mod deliveries;
mod directives;
mod durability;
pub(crate) mod engine;
mod exec;
mod executor;
mod exports;
pub(crate) mod feed;
pub(crate) mod following;
pub(crate) mod generations;
mod job_reviews;
mod locks;
mod long_script;
mod maintenance;
mod memory;
mod migration;
pub(crate) mod monitoring;
mod notifications;
pub(crate) mod outbox;
pub(crate) mod ownership;
mod publishing;
pub(crate) mod raft_state;
mod rearrangement;
pub(crate) mod replies;
pub(crate) mod role;
mod route;
pub(crate) mod run;
mod scheduler;
mod script_control;
mod script_host;
mod scripts;
mod settings;
mod snapshot;
mod survey;
mod tracked_requests;
pub(crate) mod transaction;

use dht_data::commands::request::Request;
use dht_data::commands::row::PREFETCHES;
use dht_data::config::Limits;
use dht_data::keyspace::Keyspace;
use dht_data::protocol::errors::Result;
use dht_data::protocol::reply::Reply;
use state::table::EntryLocation;
use tracked_requests::execute_tracked;

/// Calls the function of a data command. Single requests, transactions and scripts all execute their commands through this function.
#[inline]
fn call(
    request: &Request<'_>,
    limits: &Limits,
    first_key: Option<EntryLocation>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) -> Result {
    keyspace.database = request.database;
    keyspace.client = request.reply_to.conn.to_bits();
    if !request.command.has_one_key && !request.command.has(PREFETCHES) && request.words.len() > 3 {
        keyspace.prefetch_names(request.command.keys_of(request.words));
    }
    let args = request.args(limits, first_key);
    if request.tracking.has_effect() {
        return execute_tracked(request, keyspace, |keyspace| {
            request.command.execute(&args, keyspace, reply)
        });
    }
    request.command.execute(&args, keyspace, reply)
}
