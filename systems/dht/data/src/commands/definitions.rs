//! The internal commands with which core 0 exchanges [definitions](crate::keyspace::definitions) (the users, function libraries and loaded
//! scripts) with other shards. The first argument of each command is a job number. Once the command's effects are committed, core 0
//! receives that number in `Outbound::JobDone`.

use crate::commands::args::Args;
use crate::commands::row::*;
use crate::keyspace::Keyspace;
use crate::keyspace::events::Outbound;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::sharding::ShardId;

const FLAGS: Flags = INTERNAL | WRITE | NOSCRIPT | IRREVERSIBLE;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "server", categories: &[], commands: &[
    on_stores("share-defs", 3, FLAGS, Reach::Node, share, ""),
    on_stores("install-defs", 3, FLAGS, Reach::Node, install, ""),
]};

/// `share-defs job shard`.
fn share(args: &Args<'_>, keyspace: &mut Keyspace<'_>, _: &mut Reply<'_>) -> Result {
    let to = ShardId(args.integer(2)? as u16);
    run_job(args, keyspace, |keyspace| {
        keyspace.share_definitions(to);
        Ok(())
    })
}

/// `install-defs job update`.
fn install(args: &Args<'_>, keyspace: &mut Keyspace<'_>, _: &mut Reply<'_>) -> Result {
    run_job(args, keyspace, |keyspace| keyspace.install_definitions(args.at(2)).ok_or(Error::SYNTAX))
}

fn run_job(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    job: impl FnOnce(&mut Keyspace<'_>) -> Result,
) -> Result {
    // The job is skipped during CLIENT PAUSE or a leadership handover. Core 0 then receives no `JobDone`, and repeats the job later.
    if !keyspace.is_paused() {
        job(keyspace)?;
        keyspace.events().send_out(Outbound::JobDone(args.integer(1)? as u64));
    }
    Ok(())
}
