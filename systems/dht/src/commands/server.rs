//! The commands about the server: INFO, CONFIG, SLOWLOG, SAVE, SHUTDOWN and their like. Those about replicas reply as a
//! server that has none.

use super::{Command, FixedReply, LocalCommand, Parsed, Subcommand, Words, help, local, shown, subcommand};
use crate::keyspace::key_command::{KeyCommand, ObjectField};
use crate::message::{CoreQuery, Work};
use crate::multi_core::combined_reply::Combine;
use crate::persistence::snapshot::SnapshotRequest;
use crate::protocol::errors::RequestError;
use crate::stats::info::InfoSections;
use crate::stats::latency::LatencyQuery;

/// FLUSHALL and FLUSHDB [SYNC | ASYNC]. The keys are gone when the reply is sent in any case.
pub(super) fn flush(words: Words<'_>, database: Option<u8>) -> Parsed<'_> {
    match words.len() {
        1 => {}
        2 if words.is(1, "SYNC") || words.is(1, "ASYNC") => {}
        _ => return Err(RequestError::Syntax),
    }
    Ok(Command::AllKeys(Work::Flush(database), Combine::Ok))
}

/// Sections that one INFO may name. There are fewer; this bounds the memory of a request.
const SECTIONS_MAX: usize = 64;

pub(super) fn info(words: Words<'_>) -> Parsed<'_> {
    let names: Vec<String> =
        words.from(1).take(SECTIONS_MAX).map(|name| shown(name).to_ascii_lowercase()).collect();
    let is_all = |name: &String| matches!(name.as_str(), "all" | "everything");
    let sections = match () {
        () if names.is_empty() => InfoSections::Default,
        () if names.iter().any(is_all) => InfoSections::All,
        () => InfoSections::Named(names),
    };
    Ok(Command::EveryCore(
        CoreQuery::Stats,
        Combine::Info { sections, server: Box::default(), cores: Vec::new() },
    ))
}

pub(super) fn command(words: Words<'_>) -> Parsed<'_> {
    const SUBS: &[Subcommand] = &[
        ("count", 1, describe),
        ("docs", -1, describe),
        ("info", -1, describe),
        ("list", -1, list),
        ("getkeys", -3, describe),
        ("getkeysandflags", -3, describe),
        ("help", 1, |_| local(LocalCommand::Help(help::COMMAND))),
    ];
    if words.len() == 1 {
        return describe(words);
    }
    subcommand(words, "COMMAND", SUBS)
}

fn describe(words: Words<'_>) -> Parsed<'_> {
    local(LocalCommand::Describe(words))
}

fn fixed(reply: FixedReply) -> Parsed<'static> {
    local(LocalCommand::Fixed(reply))
}

/// COMMAND LIST [FILTERBY PATTERN pattern | ACLCAT category | MODULE name].
fn list(words: Words<'_>) -> Parsed<'_> {
    let filters = ["PATTERN", "ACLCAT", "MODULE"];
    match words.len() {
        1 => describe(words),
        4 if words.is(1, "FILTERBY") && filters.iter().any(|filter| words.is(2, filter)) => describe(words),
        _ => Err(RequestError::Syntax),
    }
}

pub(super) fn config(words: Words<'_>) -> Parsed<'_> {
    const SUBS: &[Subcommand] = &[
        ("get", -2, |words| local(LocalCommand::ConfigGet(words))),
        ("set", -3, config_set),
        ("resetstat", 1, |_| Ok(Command::EveryCore(CoreQuery::ResetStats, Combine::Ok))),
        ("rewrite", 1, |_| Err("ERR CONFIG REWRITE is not supported: edit the configuration file".into())),
        ("help", 1, |_| local(LocalCommand::Help(help::CONFIG))),
    ];
    subcommand(words, "CONFIG", SUBS)
}

/// CONFIG SET name value …: all or none.
fn config_set(words: Words<'_>) -> Parsed<'_> {
    if words.len().is_multiple_of(2) {
        return Err(RequestError::Arity("config|set".into()));
    }
    local(LocalCommand::ConfigSet(words))
}

pub(super) fn memory(words: Words<'_>) -> Parsed<'_> {
    const NO_ISSUES: &str = "Sam, I detected no issues in this instance: what keys, values and connections take is counted \
                        exactly, and nothing else grows.\n";
    const SUBS: &[Subcommand] = &[
        ("usage", -2, memory_usage),
        ("stats", 1, |_| Ok(Command::EveryCore(CoreQuery::Stats, Combine::Memory(Vec::new())))),
        ("doctor", 1, |_| fixed(FixedReply::Text(NO_ISSUES))),
        ("purge", 1, |_| local(LocalCommand::Ok)),
        ("malloc-stats", 1, |_| fixed(FixedReply::Text("Stats not supported for the current allocator"))),
        ("help", 1, |_| local(LocalCommand::Help(help::MEMORY))),
    ];
    subcommand(words, "MEMORY", SUBS)
}

/// MEMORY USAGE key [SAMPLES count]. No value is nested, so none is sampled.
fn memory_usage(words: Words<'_>) -> Parsed<'_> {
    for index in (2..words.len()).step_by(2) {
        if !words.is(index, "SAMPLES") || index + 1 == words.len() || words.integer(index + 1)? < 0 {
            return Err(RequestError::Syntax);
        }
    }
    words.on_key(KeyCommand::Object(ObjectField::MemoryUsage))
}

/// Entries that SLOWLOG GET shows by default.
const SLOWLOG_COUNT: u32 = 10;

pub(super) fn slowlog(words: Words<'_>) -> Parsed<'_> {
    const SUBS: &[Subcommand] = &[
        ("get", -1, slowlog_get),
        ("len", 1, slowlog_len),
        ("reset", 1, |_| Ok(Command::EveryCore(CoreQuery::ResetSlowlog, Combine::Ok))),
        ("help", 1, |_| local(LocalCommand::Help(help::SLOWLOG))),
    ];
    subcommand(words, "SLOWLOG", SUBS)
}

fn slowlog_get(words: Words<'_>) -> Parsed<'_> {
    let count = match words.len() {
        1 => SLOWLOG_COUNT,
        2 => match words.integer(1) {
            Ok(-1) => words.limits.slow_max,
            Ok(count) if count >= 0 => u32::try_from(count).unwrap_or(u32::MAX).min(words.limits.slow_max),
            Ok(_) | Err(_) => return Err("ERR count should be greater than or equal to -1".into()),
        },
        _ => return Err(unknown_subcommand(&words, "SLOWLOG")),
    };
    Ok(Command::EveryCore(CoreQuery::Slowlog(count), Combine::Slowlog(Vec::new(), count)))
}

fn slowlog_len(words: Words<'_>) -> Parsed<'_> {
    Ok(Command::EveryCore(CoreQuery::SlowlogLen, Combine::SumUpTo(0, words.limits.slow_max)))
}

/// The error for a subcommand with too many words.
fn unknown_subcommand(words: &Words<'_>, container: &str) -> RequestError {
    let name = String::from_utf8_lossy(words.at(0));
    format!("ERR unknown subcommand or wrong number of arguments for '{name}'. Try {container} HELP.").into()
}

pub(super) fn latency(words: Words<'_>) -> Parsed<'_> {
    const SUBS: &[Subcommand] = &[
        ("latest", 1, |_| latency_query(LatencyQuery::Latest)),
        ("history", 2, |words| latency_query(LatencyQuery::History(shown(words.at(1))))),
        ("reset", -1, latency_reset),
        ("doctor", 1, |words| latency_query(LatencyQuery::Doctor { threshold_ms: words.limits.latency_ms })),
        ("graph", 2, |words| latency_query(LatencyQuery::Graph(shown(words.at(1))))),
        ("histogram", -1, |_| fixed(FixedReply::EmptyMap)),
        ("help", 1, |_| local(LocalCommand::Help(help::LATENCY))),
    ];
    subcommand(words, "LATENCY", SUBS)
}

fn latency_query(query: LatencyQuery) -> Parsed<'static> {
    Ok(Command::EveryCore(CoreQuery::Latency, Combine::Latency(query, Vec::new())))
}

fn latency_reset(words: Words<'_>) -> Parsed<'_> {
    let named = words.from(1).take(EVENTS_MAX).map(shown).collect();
    Ok(Command::EveryCore(CoreQuery::ResetLatency(named), Combine::Latency(LatencyQuery::Reset, Vec::new())))
}

/// Kinds of events that one LATENCY RESET may name. There are fewer.
const EVENTS_MAX: usize = 64;

pub(super) fn debug(_: Words<'_>) -> Parsed<'_> {
    Err(
        "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you can run it from a \
         local connection, otherwise you need to set this option in the configuration file, and then restart the \
         server."
            .into(),
    )
}

/// `SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] | ABORT`. Every form finishes requests and stores what the durability
/// requires; SAVE makes a snapshot first, so that the next start is short.
pub(super) fn shutdown(words: Words<'_>) -> Parsed<'_> {
    let (mut saves, mut is_nosave, mut aborts, mut others) = (false, false, false, false);
    for index in 1..words.len() {
        match () {
            () if words.is(index, "SAVE") && !is_nosave => saves = true,
            () if words.is(index, "NOSAVE") && !saves => is_nosave = true,
            () if words.is(index, "NOW") || words.is(index, "FORCE") => others = true,
            () if words.is(index, "ABORT") => aborts = true,
            () => return Err(RequestError::Syntax),
        }
    }
    match (aborts, saves || is_nosave || others) {
        (true, true) => Err(RequestError::Syntax),
        (true, false) => Err("ERR No shutdown in progress.".into()),
        (false, _) => local(LocalCommand::Shutdown { saves: (saves || is_nosave).then_some(saves) }),
    }
}

/// WAIT count timeout: there are no replicas to wait for.
pub(super) fn wait(words: Words<'_>) -> Parsed<'_> {
    words.integer(1)?;
    match words.integer(2) {
        Err(_) => Err("ERR timeout is not an integer or out of range".into()),
        Ok(timeout) if timeout < 0 => Err("ERR timeout is negative".into()),
        Ok(_) => fixed(FixedReply::Integer(0)),
    }
}

pub(super) fn bgsave(words: Words<'_>) -> Parsed<'_> {
    let is_scheduled = match words.len() {
        1 => false,
        2 if words.is(1, "SCHEDULE") => true,
        _ => return Err(RequestError::Syntax),
    };
    local(LocalCommand::Snapshot(SnapshotRequest::BgSave { is_scheduled }))
}

pub(super) fn swapdb(words: Words<'_>) -> Parsed<'_> {
    for (index, error) in [(1, "ERR invalid first DB index"), (2, "ERR invalid second DB index")] {
        words
            .integer(index)
            .ok()
            .and_then(|number| i32::try_from(number).ok())
            .ok_or(RequestError::from(error))?;
    }
    match (words.database_at(1)?, words.database_at(2)?) {
        (one, other) if one == other => local(LocalCommand::Ok),
        (one, other) => Ok(Command::AllKeys(Work::SwapDatabases(one, other), Combine::Ok)),
    }
}

/// REPLICAOF and SLAVEOF: this server is no replica, and cannot become one.
pub(super) fn replicaof(words: Words<'_>) -> Parsed<'_> {
    if words.is(1, "NO") && words.is(2, "ONE") {
        return local(LocalCommand::Ok);
    }
    Err("ERR REPLICAOF not allowed in cluster mode.".into())
}

pub(super) fn module(words: Words<'_>) -> Parsed<'_> {
    const SUBS: &[Subcommand] = &[("list", 1, |_| fixed(FixedReply::EmptyArray))];
    subcommand(words, "MODULE", SUBS)
}

pub(super) fn acl(words: Words<'_>) -> Parsed<'_> {
    const SUBS: &[Subcommand] = &[("whoami", 1, |_| local(LocalCommand::WhoAmI))];
    subcommand(words, "ACL", SUBS)
}
