//! The commands about the server: INFO, CONFIG, SLOWLOG, SAVE, SHUTDOWN and others.

use crate::commands::args::Args;
use crate::commands::keys::{INSPECTS_SECOND, describe_entry};
use crate::commands::replicaof::replicaof;
use crate::commands::row::*;
use crate::commands::server_command::{
    ClusterChange, FixedReply, InfoSections, LatencyQuery, Query, RoleChange, ServerCommand, SnapshotRequest,
};
use crate::commands::server_replication::{psync, replconf, wait, waitaof};
use crate::commands::settings;
use crate::keyspace::Keyspace;
use crate::protocol::errors::{Error, Result, shown};
use crate::protocol::reply::Reply;

const ANY_STATE: Flags = LOADING | STALE;
const OPERATOR: Flags = ADMIN | NOSCRIPT | LOADING | STALE;
const SNAPSHOT: Flags = ADMIN | NOSCRIPT | NO_ASYNC_LOADING;
const CHANGES_SETTINGS: Flags = OPERATOR | NO_MULTI | IRREVERSIBLE | CHANGES_USERS;
const CONNECTION: &[&str] = &["connection"];
const DANGEROUS: &[&str] = &["admin", "dangerous"];
const HELP: &str = "Lists the subcommands.";
const NO_ISSUES: &str =
    "There is nothing to report. INFO memory shows the memory of keys, values and connections.\n";

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "server", categories: &[], commands: &[
    on_server("bgrewriteaof", 1, SNAPSHOT, |_| Ok(ServerCommand::Snapshot(SnapshotRequest::BgRewriteAof)),
        "Starts a snapshot, which replaces the log written so far."),
    on_server("bgsave", -1, SNAPSHOT, bgsave, "Starts a snapshot, or in Redis's place a dump."),
    on_server("command", -1, ANY_STATE, describe, "Describes all commands.").in_categories(CONNECTION),
    on_server("command|count", 2, ANY_STATE, describe, "Returns the number of commands.").in_categories(CONNECTION),
    on_server("command|docs", -2, ANY_STATE, describe, "Returns the summaries of commands.").in_categories(CONNECTION),
    on_server("command|getkeys", -3, ANY_STATE, describe, "Returns the keys of a request.").in_categories(CONNECTION),
    on_server("command|getkeysandflags", -3, ANY_STATE, describe, "Returns the keys of a request and how it uses them.").in_categories(CONNECTION),
    on_server("command|help", 2, ANY_STATE, |_| Ok(ServerCommand::Help("command")), HELP).in_categories(CONNECTION),
    on_server("command|info", -2, ANY_STATE, describe, "Describes commands.").in_categories(CONNECTION),
    on_server("command|list", -2, ANY_STATE, list, "Returns the names of commands.").in_categories(CONNECTION),
    container("config", "Reads and changes parameters."),
    on_server("config|get", -3, OPERATOR, |args| Ok(ServerCommand::ConfigGet(args)), "Returns the values of parameters."),
    on_server("config|help", 2, ANY_STATE, |_| Ok(ServerCommand::Help("config")), HELP),
    on_server("config|resetstat", 2, OPERATOR, |_| query(Query::ResetStats), "Resets the counters of INFO."),
    on_server("config|rewrite", 2, OPERATOR, |_| Err("ERR CONFIG REWRITE is not supported: edit the configuration file".into()), "Is refused."),
    on_server("config|set", -4, OPERATOR, config_set, "Changes parameters. A replicated shard stores them, and any other server keeps them until it restarts."),
    on_server("debug", -2, OPERATOR, debug, "Is refused."),
    on_server("info", -1, ANY_STATE, info, "Returns the state and the counters of the server.").in_categories(&["dangerous"]),
    on_server("lastsave", 1, ANY_STATE | FAST, |_| Ok(ServerCommand::LastSave),
        "Returns the Unix time of the last snapshot or dump, or of start-up if there is none.").in_categories(DANGEROUS),
    container("latency", "Inspects slow events."),
    on_server("latency|doctor", 2, OPERATOR, |args| query(Query::Latency(LatencyQuery::Doctor { threshold_ms: args.limits.latency_ms })), "Returns a report about slow events."),
    on_server("latency|graph", 3, OPERATOR, |args| query(Query::Latency(LatencyQuery::Graph(shown(args.at(1))))), "Draws the samples of an event."),
    on_server("latency|help", 2, ANY_STATE, |_| Ok(ServerCommand::Help("latency")), HELP),
    on_server("latency|histogram", -2, OPERATOR, histogram, "Returns the distribution of the times of commands."),
    on_server("latency|history", 3, OPERATOR, |args| query(Query::Latency(LatencyQuery::History(shown(args.at(1))))), "Returns the samples of an event."),
    on_server("latency|latest", 2, OPERATOR, |_| query(Query::Latency(LatencyQuery::Latest)), "Returns the latest sample of each event."),
    on_server("latency|reset", -2, OPERATOR, latency_reset, "Removes samples."),
    on_server("lolwut", -1, READONLY | FAST, lolwut, "Returns a picture and the version."),
    container("memory", "Inspects memory."),
    on_server("memory|doctor", 2, 0, |_| fixed(FixedReply::Text(NO_ISSUES)), "Returns a fixed text."),
    on_server("memory|help", 2, ANY_STATE, |_| Ok(ServerCommand::Help("memory")), HELP),
    on_server("memory|malloc-stats", 2, 0, |_| fixed(FixedReply::Text("Stats not supported for the current allocator")), "Returns a fixed text."),
    on_server("memory|purge", 2, 0, |_| Ok(ServerCommand::Ok), "Has no effect."),
    on_server("memory|stats", 2, 0, |_| query(Query::MemoryStats), "Returns the memory usage of keys and of clients."),
    on_keys("memory|usage", -3, READONLY | NO_TOUCH, INSPECTS_SECOND, memory_usage, "Returns the bytes that a key and its value use."),
    container("module", "Inspects modules."),
    on_server("module|help", 2, ANY_STATE, |_| Ok(ServerCommand::Help("module")), HELP),
    on_server("module|list", 2, ADMIN | NOSCRIPT, |_| fixed(FixedReply::EmptyArray), "Returns an empty list."),
    on_server("psync", -3, SNAPSHOT | NO_MULTI, psync, "Makes the client a replica of this server."),
    on_server("replconf", -1, OPERATOR | ALLOW_BUSY, replconf, "Sets the options of SYNC and PSYNC, or acknowledges an offset."),
    on_server("replicaof", 3, SNAPSHOT | STALE, replicaof, "Follows a Redis or Valkey server, or with NO ONE stops following it."),
    container("replication", "Administers a replicated cluster."),
    on_server("replication|help", 2, ANY_STATE, |_| Ok(ServerCommand::Help("replication")), HELP),
    on_server("replication|promote", 2, OPERATOR | NO_MULTI, |_| Ok(ServerCommand::ChangeRole(RoleChange::ForcePromotion)),
        "Stops following a Redis server even if the copy of its data is incomplete."),
    on_server("replication|recover", 2, OPERATOR | NO_MULTI, |_| query(Query::ChangeCluster(ClusterChange::Recover)),
        "Starts a new cluster with this node's data after a lost majority, which can lose writes."),
    on_server("replication|remove", 3, OPERATOR | NO_MULTI, remove_member, "Begins to remove a member."),
    on_stores("replication|settings", 2, OPERATOR | NO_MULTI, Reach::One(|_| None), settings::list,
        "Returns the settings that CONFIG SET has stored in the shard."),
    on_server("replication|status", 2, OPERATOR | NO_MULTI | ALLOW_BUSY, |_| query(Query::ClusterStatus),
        "Returns this node's view of the cluster as JSON."),
    on_server("replication|transfer", -2, OPERATOR | NO_MULTI, transfer_leadership, "Begins to make another member the leader."),
    on_stores("replication|unset", -3, CHANGES_SETTINGS, Reach::Node, settings::unset,
        "Removes stored settings, so that each node uses its configured values again."),
    on_server("role", 1, NOSCRIPT | ANY_STATE | FAST, |_| query(Query::Role), "Returns the role of the node in replication.").in_categories(DANGEROUS),
    on_server("save", 1, SNAPSHOT | NO_MULTI, |_| Ok(ServerCommand::Snapshot(SnapshotRequest::Save)), "Is like BGSAVE, but waits for the result while other clients are served."),
    on_server("shutdown", -1, OPERATOR | NO_MULTI | ALLOW_BUSY, shutdown, "Stops the server."),
    on_server("slaveof", 3, SNAPSHOT | STALE, replicaof, "Is the old name of REPLICAOF."),
    container("slowlog", "Inspects slow commands."),
    on_server("slowlog|get", -2, ADMIN | ANY_STATE, slowlog_get, "Returns the newest entries."),
    on_server("slowlog|help", 2, ANY_STATE, |_| Ok(ServerCommand::Help("slowlog")), HELP),
    on_server("slowlog|len", 2, ADMIN | ANY_STATE, |_| query(Query::SlowlogLen), "Returns the number of entries."),
    on_server("slowlog|reset", 2, ADMIN | ANY_STATE, |_| query(Query::ResetSlowlog), "Removes all entries."),
    on_stores("store-settings", -3, CHANGES_SETTINGS | INTERNAL, Reach::Node, settings::store, ""),
    on_server("sync", 1, SNAPSHOT | NO_MULTI, |_| Ok(ServerCommand::Sync), "Sends an RDB file of all keys, as for redis-cli --rdb."),
    on_server("time", 1, ANY_STATE | FAST, |_| Ok(ServerCommand::Time), "Returns the time of the server."),
    on_server("wait", 3, BLOCKING, wait, "Waits until followers and replicas have the client's writes.").in_categories(CONNECTION).in_group("generic"),
    on_server("waitaof", 4, BLOCKING, waitaof, "Waits until the client's writes are durable.")
        .in_categories(CONNECTION).in_group("generic"),
]};

fn query(query: Query) -> Result<ServerCommand<'static>> {
    Ok(ServerCommand::Query(query))
}

/// INFO ignores all section names after this many, which bounds the memory of a request. The limit is higher than the number of sections.
const SECTIONS_MAX: usize = 64;

fn info(args: Args<'_>) -> Result<ServerCommand<'_>> {
    let names: Vec<String> =
        args.from(1).take(SECTIONS_MAX).map(|name| shown(name).to_ascii_lowercase()).collect();
    let is_all = |name: &String| matches!(name.as_str(), "all" | "everything");
    let sections = match () {
        () if names.is_empty() => InfoSections::Default,
        () if names.iter().any(is_all) => InfoSections::All,
        () => InfoSections::Named(names),
    };
    query(Query::Info(sections))
}

fn describe(args: Args<'_>) -> Result<ServerCommand<'_>> {
    Ok(ServerCommand::Describe(args))
}

fn fixed(reply: FixedReply) -> Result<ServerCommand<'static>> {
    Ok(ServerCommand::Fixed(reply))
}

/// COMMAND LIST [FILTERBY PATTERN pattern | ACLCAT category | MODULE name].
fn list(args: Args<'_>) -> Result<ServerCommand<'_>> {
    let filters = ["PATTERN", "ACLCAT", "MODULE"];
    match args.len() {
        1 => describe(args),
        4 if args.is(1, "FILTERBY") && filters.iter().any(|filter| args.is(2, filter)) => describe(args),
        _ => Err(Error::SYNTAX),
    }
}

/// `CONFIG SET name value …`. Either all parameters are set or none is.
fn config_set(args: Args<'_>) -> Result<ServerCommand<'_>> {
    if args.len().is_multiple_of(2) {
        return Err(Error::arity("config|set"));
    }
    Ok(ServerCommand::ConfigSet(args))
}

/// `REPLICATION REMOVE node`.
fn remove_member(args: Args<'_>) -> Result<ServerCommand<'_>> {
    query(Query::ChangeCluster(ClusterChange::Remove(member_number(&args)?)))
}

/// `REPLICATION TRANSFER [node]`.
fn transfer_leadership(args: Args<'_>) -> Result<ServerCommand<'_>> {
    args.check_subcommand_length(2, "REPLICATION")?;
    let to = (args.len() > 1).then(|| member_number(&args)).transpose()?;
    query(Query::ChangeCluster(ClusterChange::Transfer(to)))
}

fn member_number(args: &Args<'_>) -> Result<u16> {
    u16::try_from(args.integer(1)?).map_err(|_| "ERR value is out of range for the number of a node".into())
}

/// The number of entries that SLOWLOG GET returns by default.
const SLOWLOG_COUNT: u32 = 10;

fn slowlog_get(args: Args<'_>) -> Result<ServerCommand<'_>> {
    args.check_subcommand_length(2, "SLOWLOG")?;
    let count = match args.len() {
        1 => SLOWLOG_COUNT,
        _ => match args.integer(1) {
            Ok(-1) => args.limits.slow_max,
            Ok(count) if count >= 0 => u32::try_from(count).unwrap_or(u32::MAX).min(args.limits.slow_max),
            Ok(_) | Err(_) => return Err("ERR count should be greater than or equal to -1".into()),
        },
    };
    query(Query::Slowlog(count))
}

/// LATENCY RESET ignores all event names after this many. The limit is higher than the number of event kinds.
const EVENTS_MAX: usize = 64;

/// LATENCY HISTOGRAM ignores all names after this many. The limit is higher than the number of commands.
const HISTOGRAMS_MAX: usize = 1024;

fn latency_reset(args: Args<'_>) -> Result<ServerCommand<'_>> {
    query(Query::Latency(LatencyQuery::Reset(args.from(1).take(EVENTS_MAX).map(shown).collect())))
}

/// `LATENCY HISTOGRAM [command …]`. Unknown commands are ignored.
fn histogram(args: Args<'_>) -> Result<ServerCommand<'_>> {
    let names = args.from(1).take(HISTOGRAMS_MAX).map(|name| shown(name).to_ascii_lowercase());
    query(Query::Histograms(names.collect()))
}

/// `LOLWUT [VERSION number]`. Every version has the same picture.
fn lolwut(args: Args<'_>) -> Result<ServerCommand<'_>> {
    if args.is(1, "VERSION") && args.len() > 2 {
        args.integer(2)?;
    }
    Ok(ServerCommand::Lolwut)
}

/// `MEMORY USAGE key [SAMPLES count]`. The size of a collection is known, so nothing is sampled.
fn memory_usage(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    for index in (2..args.len()).step_by(2) {
        if !args.is(index, "SAMPLES") || index + 1 == args.len() || args.integer(index + 1)? < 0 {
            return Err(Error::SYNTAX);
        }
    }
    describe_entry(args, keyspace, reply, |entry| Ok(entry.cost() as i64))
}

fn debug(_: Args<'_>) -> Result<ServerCommand<'_>> {
    Err(
        "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you can run it from a \
         local connection, otherwise you need to set this option in the configuration file, and then restart the \
         server."
            .into(),
    )
}

/// `SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] | ABORT`. Every shutdown finishes the requests in progress and persists the data that the
/// durability mode requires. SAVE also writes a snapshot first, so that the next start-up is fast.
fn shutdown(args: Args<'_>) -> Result<ServerCommand<'_>> {
    let (mut saves, mut is_nosave, mut aborts, mut others) = (false, false, false, false);
    for index in 1..args.len() {
        match () {
            () if args.is(index, "SAVE") && !is_nosave => saves = true,
            () if args.is(index, "NOSAVE") && !saves => is_nosave = true,
            () if args.is(index, "NOW") || args.is(index, "FORCE") => others = true,
            () if args.is(index, "ABORT") => aborts = true,
            () => return Err(Error::SYNTAX),
        }
    }
    match (aborts, saves || is_nosave || others) {
        (true, true) => Err(Error::SYNTAX),
        (true, false) => Err("ERR No shutdown in progress.".into()),
        (false, _) => Ok(ServerCommand::Shutdown { saves: (saves || is_nosave).then_some(saves) }),
    }
}

fn bgsave(args: Args<'_>) -> Result<ServerCommand<'_>> {
    let is_scheduled = match args.len() {
        1 => false,
        2 if args.is(1, "SCHEDULE") => true,
        _ => return Err(Error::SYNTAX),
    };
    Ok(ServerCommand::Snapshot(SnapshotRequest::BgSave { is_scheduled }))
}
