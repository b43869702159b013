//! Publish/subscribe and MONITOR.
//!
//! PUBLISH, SPUBLISH and PUBSUB are data commands without keys, so they also work in transactions and scripts. Subscriptions belong to the
//! connection, so the client's core changes them.

use crate::commands::args::Args;
use crate::commands::row::*;
use crate::commands::server_command::ServerCommand;
use crate::keyspace::Keyspace;
use crate::keyspace::directory::Counts;
use crate::keyspace::directory::TopicKind::{self, Channel, Pattern, ShardChannel};
use crate::keyspace::events::{Events, PENDING_BYTES_MAX};
use crate::protocol::errors::Result;
use crate::protocol::glob_pattern;
use crate::protocol::reply::Reply;

const INSPECTING: Flags = PUBSUB | LOADING | STALE;
const PUBLISHING: Flags = INSPECTING | FAST | MAY_REPLICATE;
const SUBSCRIBING: Flags = INSPECTING | NOSCRIPT;

const SHARD_CHANNEL: &[KeySpec] = &[key(1, "not_key")];
const SHARD_CHANNELS: &[KeySpec] = &[every(1, "not_key")];

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "pubsub", categories: &["pubsub"], commands: &[
    on_server("monitor", 1, ADMIN | NOSCRIPT | LOADING | STALE, |_| Ok(ServerCommand::Monitor), "Streams the requests of all clients.")
        .in_categories(&[]).in_group("server"),
    on_server("psubscribe", -2, SUBSCRIBING, |args| subscribe(Pattern, args), "Subscribes to the channels that match patterns."),
    on_keys("publish", 3, PUBLISHING, &[], |args, keyspace, reply| publish(Channel, args, keyspace, reply),
        "Sends a message to a channel."),
    container("pubsub", "Inspects subscriptions."),
    on_keys("pubsub|channels", -2, INSPECTING, &[], |args, keyspace, reply| channels(Channel, args, keyspace, reply),
        "Lists the channels that have subscribers."),
    on_server("pubsub|help", 2, LOADING | STALE, |_| Ok(ServerCommand::Help("pubsub")), "Lists the subcommands.").in_categories(&[]),
    on_keys("pubsub|numpat", 2, INSPECTING, &[], count_patterns, "Returns the number of patterns that have subscribers."),
    on_keys("pubsub|numsub", -2, INSPECTING, &[], |args, keyspace, reply| count_subscribers(Channel, args, keyspace, reply),
        "Returns the number of subscribers of each channel."),
    on_keys("pubsub|shardchannels", -2, INSPECTING, &[], |args, keyspace, reply| channels(ShardChannel, args, keyspace, reply),
        "Lists the shard channels that have subscribers."),
    on_keys("pubsub|shardnumsub", -2, INSPECTING, &[], |args, keyspace, reply| count_subscribers(ShardChannel, args, keyspace, reply),
        "Returns the number of subscribers of each shard channel."),
    on_server("punsubscribe", -1, SUBSCRIBING, |args| unsubscribe(Pattern, args), "Ends subscriptions to patterns."),
    on_keys("spublish", 3, PUBLISHING, SHARD_CHANNEL, |args, keyspace, reply| publish(ShardChannel, args, keyspace, reply),
        "Sends a message to a shard channel."),
    on_server("ssubscribe", -2, SUBSCRIBING, |args| subscribe(ShardChannel, args), "Subscribes to shard channels.")
        .with_keys(SHARD_CHANNELS),
    on_server("subscribe", -2, SUBSCRIBING, |args| subscribe(Channel, args), "Subscribes to channels."),
    on_server("sunsubscribe", -1, SUBSCRIBING, |args| unsubscribe(ShardChannel, args), "Ends subscriptions to shard channels.")
        .with_keys(SHARD_CHANNELS),
    on_server("unsubscribe", -1, SUBSCRIBING, |args| unsubscribe(Channel, args), "Ends subscriptions to channels."),
]};

fn subscribe(kind: TopicKind, args: Args<'_>) -> Result<ServerCommand<'_>> {
    let length_max = args.limits.key_max;
    if args.from(1).any(|name| name.len() > length_max) {
        return Err(format!("ERR a channel or pattern may have at most {length_max} bytes").into());
    }
    Ok(ServerCommand::Subscribe(kind, &args.words[1..]))
}

fn unsubscribe(kind: TopicKind, args: Args<'_>) -> Result<ServerCommand<'_>> {
    Ok(ServerCommand::Unsubscribe(kind, &args.words[1..]))
}

fn publish(kind: TopicKind, args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    if keyspace.events().is_full() {
        return Err(
            format!("ERR a transaction or script may publish at most {PENDING_BYTES_MAX} bytes").into()
        );
    }
    let (channel, message) = (args.at(1), args.at(2));
    if channel.len() > args.limits.key_max {
        return Err(format!("ERR a channel or pattern may have at most {} bytes", args.limits.key_max).into());
    }
    reply.count(keyspace.events().publish_everywhere(kind, channel, message));
    Ok(())
}

/// Returns the subscriber count that PUBSUB reports for a channel or pattern. If `events.reported_core` is set, only that core's
/// subscribers are counted.
fn reported(events: &Events, counts: &Counts) -> usize {
    let counts = counts.iter().filter(|(core, _)| events.reported_core.is_none_or(|only| only == *core));
    counts.map(|(_, subscribers)| subscribers).sum()
}

fn active_topics(events: &Events, kind: TopicKind) -> impl Iterator<Item = &[u8]> {
    events.directory.topics(kind).filter(|(_, counts)| reported(events, counts) > 0).map(|(name, _)| name)
}

fn channels(kind: TopicKind, args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    args.check_subcommand_length(2, "PUBSUB")?;
    let is_wanted = |name: &&[u8]| args.get(1).is_none_or(|pattern| glob_pattern::matches(pattern, name));
    let names: Vec<&[u8]> = active_topics(keyspace.events(), kind).filter(is_wanted).collect();
    reply.array(names.len());
    names.iter().for_each(|name| reply.bulk(name));
    Ok(())
}

fn count_patterns(_: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.count(active_topics(keyspace.events(), Pattern).count());
    Ok(())
}

fn count_subscribers(
    kind: TopicKind,
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) -> Result {
    let events = keyspace.events();
    reply.array(2 * (args.len() - 1));
    for name in args.from(1) {
        reply.bulk(name);
        reply.count(reported(events, events.directory.counts(kind, name)));
    }
    Ok(())
}
