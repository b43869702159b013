//! Classifies requests for a replicated node: which node can answer a request, and what state the request leaves on the connection.

use crate::commands::replicaof::in_config_set;
use crate::commands::row::{Command, Handler, READONLY};
use crate::config::parameters::new_password;

/// The name of the hidden command that begins a pipe, the connection over which a follower forwards one client's requests to the leader.
/// The command has no row in the table of commands.
pub const PIPE_COMMAND: &[u8] = b"DHT.PIPE";

/// The channels on which Sentinel announces events, without the leading `+` or `-`. Other names that begin with one of these signs, such as
/// phone numbers, belong to applications.
const SENTINEL_EVENTS: &str = "switch-master sdown odown slave sentinel reboot new-epoch try-failover elected-leader failover-end \
    failover-end-for-timeout promoted-slave selected-slave convert-to-slave slave-reconf-done replica-reconf-done reset-master tilt";

/// The role or the data that a node needs in order to answer a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The request concerns the node that the client is connected to, so that node answers it in any role.
    Nothing,
    /// Any node can answer. The request is forwarded to the leader only if the client's pipe is already in use.
    AnyNode,
    /// The request subscribes only to Sentinel's events, which every node publishes to its own clients.
    Events,
    /// The request discards all state of the connection, so the client's pipe must be closed first.
    NoPipe,
    /// A follower may answer the request if its data is recent enough.
    RecentData,
    /// The request concerns the leader, but reads no data.
    Leader,
    /// The request needs the leader's data, so the leader must hold a valid lease.
    Lease,
}

/// How a request changes the state of its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    None,
    /// The request changes nothing, but may block.
    Blocks,
    /// Like `Blocks`, for a request that [reads from the end](reads_from_end) of a stream.
    BlocksAtEnd,
    /// The request changes a setting that a follower must know, such as the database.
    Setting,
    Multi,
    EndOfMulti,
    Watch,
    Unwatch,
    Tracking,
    /// After this request, requests and replies do not correspond one to one. Examples are SUBSCRIBE and CLIENT REPLY.
    Uncountable,
}

/// The properties of a connection that affect [`classify`].
#[derive(Clone, Copy, Debug)]
pub struct Preferences {
    pub accepts_stale_reads: bool,
    pub is_sentinel_client: bool,
}

/// Classifies a request. `command` is the request's row in the command table, or the subcommand's row if the request has a subcommand.
pub fn classify(command: &Command, words: &[&[u8]], preferences: Preferences) -> (Need, Change) {
    match command.handler {
        Handler::Server(_) | Handler::Container => classify_server_command(command, words, preferences),
        Handler::Blocking(_) if reads_from_end(command, words) => (Need::Lease, Change::BlocksAtEnd),
        Handler::Blocking(_) if command.may_block(words) => (Need::Lease, Change::Blocks),
        Handler::Keys(_) | Handler::Stores(..) | Handler::Blocking(_)
            if preferences.accepts_stale_reads && command.has(READONLY) && !command.may_change_keys() =>
        {
            (Need::RecentData, Change::None)
        }
        _ => (Need::Lease, Change::None),
    }
}

/// Whether a request may be a blocking XREAD with the ID `$` or `+`. Once it has blocked, it must not be sent again as it is, because it
/// would skip the entries that were added in between.
pub fn reads_from_end(command: &Command, words: &[&[u8]]) -> bool {
    command.name == "xread"
        && command.may_block(words)
        && words.iter().any(|word| matches!(*word, b"$" | b"+"))
}

fn classify_server_command(command: &Command, words: &[&[u8]], preferences: Preferences) -> (Need, Change) {
    let Preferences { is_sentinel_client, .. } = preferences;
    let is_event = |name: &&[u8]| is_sentinel_topic(name, is_sentinel_client);
    match command.name {
        "ping" | "echo" | "time" => (Need::AnyNode, Change::None),
        "quit" | "reset" => (Need::NoPipe, Change::None),
        "auth" | "hello" | "select" | "client|setname" | "client|setinfo" | "readonly" | "readwrite"
        | "replconf" => (Need::Nothing, Change::Setting),
        "acl|dryrun" | "acl|load" | "acl|save" => (Need::Lease, Change::None),
        "config|set" if new_password(&words[2..]).is_some() => (Need::Lease, Change::None),
        "sharding|rebalance" | "sharding|drain" | "sharding|cancel" | "sharding|remove" => {
            (Need::Lease, Change::None)
        }
        "config|set" if in_config_set(&words[2..]).is_some() => (Need::Lease, Change::None),
        "replicaof" | "slaveof" | "replication|promote" => (Need::Lease, Change::None),
        "sync" => (Need::RecentData, Change::None),
        "psync" if words.len() == 3 => (Need::RecentData, Change::None),
        "multi" => (Need::Leader, Change::Multi),
        "exec" => (Need::Lease, Change::EndOfMulti),
        "discard" => (Need::AnyNode, Change::EndOfMulti),
        "watch" => (Need::Lease, Change::Watch),
        "unwatch" => (Need::AnyNode, Change::Unwatch),
        "subscribe" | "psubscribe" if words[1..].iter().all(is_event) => (Need::Events, Change::Uncountable),
        "subscribe" | "psubscribe" | "ssubscribe" | "monitor" | "client|reply" => {
            (Need::Leader, Change::Uncountable)
        }
        "unsubscribe" | "punsubscribe" | "sunsubscribe" => (Need::Nothing, Change::Uncountable),
        "wait" | "waitaof" => (Need::Leader, Change::Blocks),
        "client|tracking" => (Need::Leader, Change::Tracking),
        "client|id" | "client|info" | "client|list" | "client|kill" if is_sentinel_client => {
            (Need::Nothing, Change::None)
        }
        "client|id"
        | "client|info"
        | "client|list"
        | "client|kill"
        | "client|caching"
        | "client|getredir"
        | "client|trackinginfo"
        | "client|pause"
        | "client|unpause"
        | "client|unblock"
        | "script|kill"
        | "function|kill"
        | "function|stats"
        | "failover"
        | "sentinel|failover"
        | "replication|remove"
        | "replication|transfer" => (Need::Leader, Change::None),
        _ => (Need::Nothing, Change::None),
    }
}

/// Whether a request changes something that all shards share. Only one shard, the coordinator, may execute such a request.
pub fn is_for_coordinator(command: &Command, words: &[&[u8]]) -> bool {
    match command.name.split_once('|') {
        Some(
            ("function", "load" | "delete" | "flush" | "restore")
            | ("script", "flush")
            | ("acl", "setuser" | "deluser" | "load" | "save"),
        ) => true,
        Some(("sharding", subcommand)) => !matches!(subcommand, "status" | "help"),
        Some(("config", "set")) => new_password(&words[2..]).is_some(),
        _ => false,
    }
}

/// Whether a request is AUTH, or HELLO with the option AUTH.
pub fn is_login(command: &Command, words: &[&[u8]]) -> bool {
    command.name == "auth"
        || (command.name == "hello" && words.iter().any(|word| word.eq_ignore_ascii_case(b"AUTH")))
}

/// Whether a channel or a pattern refers to Sentinel's events. The pattern `*` counts only if the client has sent a SENTINEL command.
pub fn is_sentinel_topic(name: &[u8], is_sentinel_client: bool) -> bool {
    match name {
        b"*" => is_sentinel_client,
        // The client library node-redis subscribes to this pattern without a leading `+` or `-`, and also to patterns that begin with
        // `[-+]`.
        b"switch-master" => true,
        [b'+' | b'-', event @ ..] | [b'[', b'-', b'+', b']', event @ ..] => {
            event == b"*" || SENTINEL_EVENTS.split(' ').any(|known| known.as_bytes() == event)
        }
        _ => false,
    }
}
