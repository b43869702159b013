//! Translates effects into Redis's commands, for the append-only files and for replicas.
//!
//! A server that has loaded a snapshot and then executes the commands has the same data as this node. The commands contain only absolute
//! times, and Redis lets nothing expire while it loads a file or obeys a primary, so it does not matter when they are executed. They cause
//! no errors, and need no scripts.
//!
//! No command can set the times at which a stream's consumer was last active, or the statistics of idempotent producers.

mod commands;
mod stream_requests;
mod streams;

pub use commands::{REQUEST_BYTES, REQUEST_WORDS};
pub use stream_requests::StreamRequests;

use super::sets::SetEffect;
use super::sorted_sets::SortedSetEffect;
use super::{Effect, Move, Pivot, Scope, libraries};
use crate::keyspace::upstream::Upstream;
use crate::protocol::archive;
use crate::values::list::End;
use commands::{Commands, KeyCommands};
use core::fmt;
use machine::WallTime;

/// A Unix time in the year 3084, which all servers accept as the expiry of a field.
const DISTANT_MS: u64 = 1 << 45;

/// The oldest servers that accept some commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Requirement {
    /// Redis 7.0, and every Valkey.
    #[default]
    Redis7,
    /// Redis 7.4 and Valkey 9.
    FieldExpiry,
    /// Redis 8.6.
    Producers,
}

impl Requirement {
    /// If Redis 7.0 does not suffice, returns which data need which servers.
    pub fn note(self) -> Option<&'static str> {
        match self {
            Self::Redis7 => None,
            Self::FieldExpiry => Some("fields of a hash expire, which needs Redis 7.4, Valkey 9 or later"),
            Self::Producers => Some("a stream has idempotent producers, which need Redis 8.6 or later"),
        }
    }
}

/// No commands can express a batch, so their reader must begin again with a new snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NeedsSnapshot;

impl fmt::Display for NeedsSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Redis has no commands for a change of the data, such as a move of slots")
    }
}

type Result<T = ()> = core::result::Result<T, NeedsSnapshot>;

/// The state of one sequence of commands. A new translator begins with a SELECT.
#[derive(Debug, Default)]
pub struct Translator {
    database: Option<u8>,
}

impl Translator {
    /// Appends the commands for one atomic batch, within MULTI and EXEC if there are several. No buffer may end between an `Effect::Key`
    /// and the changes of its key.
    ///
    /// # Errors
    /// Fails, and appends nothing, if the batch moves slots between shards, flushes only some slots, is a part of a primary's snapshot,
    /// lacks a hint, or is invalid.
    pub fn translate(
        &mut self,
        buffers: impl IntoIterator<Item = impl AsRef<[u8]>>,
        into: &mut Vec<u8>,
    ) -> Result<Requirement> {
        let start = into.len();
        let mut commands = Commands::begin(self.database, into);
        match buffers.into_iter().try_for_each(|effects| translate_all(effects.as_ref(), &mut commands)) {
            Ok(()) => {
                self.database = commands.database();
                Ok(commands.finish())
            }
            Err(error) => {
                into.truncate(start);
                Err(error)
            }
        }
    }
}

/// Returns the shortest text from which Redis parses exactly this score.
pub fn score_text(score: f64) -> Vec<u8> {
    // The debug format uses an exponent for extreme numbers.
    format!("{score:?}").trim_end_matches(".0").into()
}

fn translate_all(mut effects: &[u8], commands: &mut Commands<'_>) -> Result {
    let mut selected = None;
    while !effects.is_empty() {
        let before = effects;
        match Effect::read(&mut effects).ok_or(NeedsSnapshot)? {
            Effect::Key { database, name, .. } => {
                selected = Some((database, name));
                translate_changes(&mut effects, commands.on_key(database, name))?;
            }
            effect if matches!(effect.scope(), Scope::Key) => {
                let (database, name) = selected.ok_or(NeedsSnapshot)?;
                effects = before;
                translate_changes(&mut effects, commands.on_key(database, name))?;
            }
            effect => translate_global(effect, commands)?,
        }
    }
    Ok(())
}

/// Advances past the first effect, and returns it, if it changes the selected key.
fn next_change<'a>(effects: &mut &'a [u8]) -> Option<Effect<'a>> {
    let mut rest = *effects;
    let effect = Effect::read(&mut rest).filter(|effect| matches!(effect.scope(), Scope::Key))?;
    *effects = rest;
    Some(effect)
}

/// Translates the leading effects that change the selected key, and advances past them.
fn translate_changes(effects: &mut &[u8], mut key: KeyCommands<'_, '_>) -> Result {
    while let Some(effect) = next_change(effects) {
        match effect {
            Effect::Delete => {
                key.write("DEL", &[]);
                streams::translate_whole_value(effects, &mut key)?;
            }
            Effect::Expiry(None) => key.write("PERSIST", &[]),
            Effect::Expiry(Some(at)) => key.write("PEXPIREAT", &[&time_text(at)]),
            Effect::Set { value, expiry: None } => key.write("SET", &[value]),
            Effect::Set { value, expiry: Some(at) } => key.write("SET", &[value, b"PXAT", &time_text(at)]),
            // SETRANGE neither creates nor extends a string if it gets no bytes.
            Effect::Patch { offset: 0, bytes: [] } => key.write("APPEND", &[b""]),
            Effect::Patch { offset, bytes: [] } => {
                key.write("BITFIELD", &[b"INCRBY", b"u8", format!("#{}", offset - 1).as_bytes(), b"0"])
            }
            Effect::Patch { offset, bytes } => key.write("SETRANGE", &[&text(offset), bytes]),
            Effect::SetField(field) => {
                field.value.with_bytes(|value| key.add("HSET", &[field.name, value]));
                if field.expiry.is_some() {
                    write_field_expiry(field.name, field.expiry, &mut key);
                }
            }
            Effect::RemoveField(name) => key.add("HDEL", &[name]),
            Effect::FieldExpiry { name, expiry } => write_field_expiry(name, expiry, &mut key),
            Effect::Push(End::Front, element) => key.add("LPUSH", &[element]),
            Effect::Push(End::Back, element) => key.add("RPUSH", &[element]),
            Effect::Trim(End::Front, count) => key.write("LTRIM", &[&text(count), b"-1"]),
            Effect::Trim(End::Back, count) => key.write("LTRIM", &[b"0", &text(-1 - i128::from(count))]),
            Effect::SetElement(index, element) => key.write("LSET", &[&text(index), element]),
            Effect::InsertElement { element, pivot, .. } => {
                let Pivot(side, pivot) = pivot.ok_or(NeedsSnapshot)?;
                key.write(
                    "LINSERT",
                    &[if side == End::Front { b"BEFORE" } else { b"AFTER" }, pivot, element],
                );
            }
            Effect::RemoveEqual(End::Front, count, element) => key.write("LREM", &[&text(count), element]),
            Effect::RemoveEqual(End::Back, count, element) => {
                key.write("LREM", &[&text(-i128::from(count)), element])
            }
            Effect::OnSet(SetEffect::Add(member) | SetEffect::BeginSequence(member)) => {
                key.add("SADD", &[member])
            }
            Effect::OnSet(SetEffect::Remove(member)) => key.add("SREM", &[member]),
            Effect::OnSortedSet(SortedSetEffect::Insert(element)) => {
                key.add("ZADD", &[&score_text(element.score), element.member])
            }
            Effect::OnSortedSet(SortedSetEffect::Remove(member)) => key.add("ZREM", &[member]),
            Effect::OnSortedSet(SortedSetEffect::RemoveRange { count: 0, .. }) => {}
            Effect::OnSortedSet(SortedSetEffect::RemoveRange { first, count }) => {
                key.write("ZREMRANGEBYRANK", &[&text(first), &text(first + count - 1)])
            }
            Effect::OnStream(effect) => streams::translate(effect, effects, &mut key)?,
            // If a job returns to its queue, a separate effect pushes it.
            Effect::AddPendingJob(..) | Effect::RemovePendingJob(_) => {}
            _ => unreachable!("the effect changes a key"),
        }
    }
    key.end_additions();
    Ok(())
}

fn write_field_expiry(name: &[u8], at_ms: Option<u64>, key: &mut KeyCommands<'_, '_>) {
    key.require(Requirement::FieldExpiry);
    // Even while Redis loads a file, HPERSIST ignores a field whose time has passed. HPEXPIREAT does not, so it postpones that time first.
    key.write("HPEXPIREAT", &[&text(at_ms.unwrap_or(DISTANT_MS)), b"FIELDS", b"1", name]);
    if at_ms.is_none() {
        key.write("HPERSIST", &[b"FIELDS", b"1", name]);
    }
}

/// Translates an effect that ignores the selected key.
fn translate_global(effect: Effect<'_>, commands: &mut Commands<'_>) -> Result {
    match effect {
        Effect::Move(moved) => translate_move(moved, commands),
        Effect::Flush { database, slots } if slots.iter().all(|bits| *bits == u8::MAX) => {
            commands.select(database);
            commands.write(&[b"FLUSHDB"]);
        }
        Effect::Swap(one, other) => commands.write(&[b"SWAPDB", &text(one), &text(other)]),
        Effect::AddLibrary(encoded) => {
            commands.write(&[b"FUNCTION", b"LOAD", &libraries::decode(encoded).ok_or(NeedsSnapshot)?.code])
        }
        Effect::RemoveLibrary(name) => commands.write(&[b"FUNCTION", b"DELETE", name]),
        Effect::FlushLibraries => commands.write(&[b"FUNCTION", b"FLUSH"]),
        // A part of a primary's snapshot must not replace a complete copy of the data.
        Effect::Upstream(archived) => {
            archive::decode(archived).filter(|state: &Upstream| !state.is_loading()).ok_or(NeedsSnapshot)?;
        }
        // Imported keys stay invisible until the ownership changes.
        Effect::Import { .. } => {}
        Effect::Flush { .. } | Effect::SetOwnership(_) => return Err(NeedsSnapshot),
        // Redis neither stores nor replicates these.
        Effect::AddScript(_) | Effect::FlushScripts | Effect::ChangeUsers(_) => {}
        Effect::DefinitionsVersion(_) | Effect::Settings(_) => {}
        _ => unreachable!("the effect concerns no single key"),
    }
    Ok(())
}

fn translate_move(moved: Move<'_>, commands: &mut Commands<'_>) {
    let Move { from_database, to_database, keeps_source, from, to } = moved;
    commands.select(from_database);
    match (keeps_source, from_database == to_database) {
        (true, _) => commands.write(&[b"COPY", from, to, b"DB", &text(to_database), b"REPLACE"]),
        (false, true) => commands.write(&[b"RENAME", from, to]),
        // Only MOVE changes the database. It keeps the name, and requires that the destination is free.
        (false, false) => commands.write(&[b"MOVE", from, &text(to_database)]),
    }
}

fn text(value: impl fmt::Display) -> Vec<u8> {
    value.to_string().into_bytes()
}

/// Formats an expiry. SET refuses the time 0.
fn time_text(at: WallTime) -> Vec<u8> {
    text(at.millis().max(1))
}
