//! The commands on the entries of one stream: XADD, XTRIM, XDEL, XSETID and XLEN.

use super::idempotence::Idempotence;
use super::parse::{self, NewId, is_option};
use super::references::{self, References};
use super::replies::write_id;
use crate::commands::args::Args;
use crate::keyspace::Keyspace;
use crate::keyspace::streams::StreamEditor;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::stream::{Counters, Id, Message, Stream, Threshold};

/// The maximum total size of an entry's field names and values, in bytes. Redis cannot load a longer entry.
const ENTRY_BYTES_MAX: usize = 1 << 30;
/// An idempotent XADD removes up to this many expired messages, so that they do not pile up while active expiry is behind or suspended.
const FORGOTTEN_MAX: u64 = 2;

const ID_TOO_SMALL: Error =
    Error::new("ERR The ID specified in XADD is equal or smaller than the target stream top item");

/// The options of XADD and XTRIM that select entries to remove.
#[derive(Debug, Default)]
struct Trimming {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<usize>,
    references: Option<References>,
}

impl Trimming {
    /// Parses the option at `index` and advances past it. Returns false if that word is not a trimming option.
    fn parse_option(&mut self, args: &Args<'_>, index: &mut usize) -> Result<bool> {
        if let Some(references) = References::parse(args, *index).filter(|_| self.references.is_none()) {
            self.references = Some(references);
            *index += 1;
            return Ok(true);
        }
        let is_max_len = is_option(args, *index, "MAXLEN");
        if is_max_len || is_option(args, *index, "MINID") {
            if self.threshold.is_some() {
                return Err(
                    "ERR syntax error, MAXLEN and MINID options at the same time are not compatible".into()
                );
            }
            self.is_approximate = is_option(args, *index + 1, "~");
            *index += usize::from(self.is_approximate || is_option(args, *index + 1, "="));
            self.threshold = Some(match is_max_len {
                true => Threshold::MaxLen(parse::natural(
                    args,
                    *index + 1,
                    "ERR The MAXLEN argument must be >= 0.",
                )?),
                false => Threshold::MinId(parse::id(args.at(*index + 1))?),
            });
        } else if is_option(args, *index, "LIMIT") {
            self.limit = Some(parse::natural(args, *index + 1, "ERR The LIMIT argument must be >= 0.")?);
        } else {
            return Ok(false);
        }
        *index += 2;
        Ok(true)
    }

    fn validate(&self, needs_threshold: bool) -> Result {
        let reason = match (self.threshold, self.limit) {
            (None, Some(1..)) => {
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
            }
            (None, _) if needs_threshold => "ERR syntax error, XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !self.is_approximate => {
                "ERR syntax error, LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok(()),
        };
        Err(reason.into())
    }

    /// Returns the number of entries that were removed.
    #[inline]
    fn apply(&self, editor: &mut StreamEditor<'_, '_>) -> usize {
        let Some(threshold) = self.threshold else { return 0 };
        let limit = match self.is_approximate {
            true => self.limit.map_or(default_limit(editor.chunk_max), parse::unlimited_if_zero),
            false => usize::MAX,
        };
        let entries = editor.stream().entries();
        let count = match self.references.unwrap_or_default() {
            References::Keep => {
                let count = if self.is_approximate {
                    entries.excess_in_chunks(threshold, limit)
                } else {
                    entries.excess(threshold)
                };
                editor.trim(count);
                count
            }
            references => references::trim(editor, threshold, limit, references),
        };
        if count > 0 {
            editor.notify("xtrim");
        }
        count
    }
}

/// Returns how many entries approximate trimming may remove if the request has no LIMIT. A stream is stored in chunks of up to `chunk_max`
/// entries. The default is 100 full chunks, but at most 1,000,000 entries. If `chunk_max` is 0 (unlimited), the default is 10,000 entries.
fn default_limit(chunk_max: usize) -> usize {
    if chunk_max == 0 { 10_000 } else { chunk_max.min(10_000) * 100 }
}

pub(super) fn xadd(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let mut trimming = Trimming::default();
    let mut must_exist = false;
    let mut idempotence = None;
    let mut index = 2;
    while args.get(index) != Some(b"*") {
        if args.is(index, "NOMKSTREAM") {
            must_exist = true;
            index += 1;
        } else if !trimming.parse_option(args, &mut index)?
            && !Idempotence::parse_option(&mut idempotence, args, &mut index)?
        {
            break;
        }
    }
    let wanted = args.get(index).map_or(Ok(NewId::Automatic), parse::new_id)?;
    let is_automatic = matches!(wanted, NewId::Automatic);
    let is_replay = keyspace.is_replay();
    if idempotence.is_some() && !is_automatic && !is_replay {
        return Err("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs".into());
    }
    trimming.validate(false)?;
    let words = args.words.get(index + 1..).unwrap_or_default();
    if words.is_empty() || !words.len().is_multiple_of(2) {
        return Err(args.wrong_arity());
    }
    if let NewId::Exact(Id::MIN) = wanted {
        return Err("ERR The ID specified in XADD must be greater than 0-0".into());
    }
    let key = args.key(1, keyspace);
    if must_exist && !keyspace.exists(key) {
        reply.null();
        return Ok(());
    }
    let now_ms = keyspace.clock_ms;
    keyspace.edit_stream(key, |editor| {
        let addition = Addition { wanted, words, trimming, now_ms };
        let id = match idempotence {
            Some(idempotence) => addition.apply_once(idempotence, is_replay, editor)?,
            None => addition.apply(None, editor)?,
        };
        write_id(id, &mut reply.resp());
        Ok(())
    })?
}

/// The entry that XADD appends, and the trimming that follows.
struct Addition<'r> {
    wanted: NewId,
    words: &'r [&'r [u8]],
    trimming: Trimming,
    now_ms: u64,
}

impl Addition<'_> {
    #[inline]
    fn apply(&self, message: Option<Message<'_>>, editor: &mut StreamEditor<'_, '_>) -> Result<Id> {
        let id = choose_id(self.wanted, editor.stream().counters().last_id, self.now_ms)?;
        if self.words.iter().map(|word| word.len()).sum::<usize>() > ENTRY_BYTES_MAX {
            return Err("ERR Elements are too large to be stored".into());
        }
        editor.add(id, self.words).ok_or(ID_TOO_SMALL)?;
        editor.configure_if_new();
        editor.notify("xadd");
        // Redis can record a message only while its entry exists, so this must be logged before the trimming.
        if let Some(message) = message {
            editor.remember(message, id);
        }
        self.trimming.apply(editor);
        Ok(id)
    }

    /// Like `apply`, but returns the ID of the original entry if the message is a duplicate.
    fn apply_once(
        &self,
        idempotence: Idempotence<'_>,
        is_replay: bool,
        editor: &mut StreamEditor<'_, '_>,
    ) -> Result<Id> {
        let mut digest = [0; 16];
        let message = idempotence.message(self.words, &mut digest);
        let original = if is_replay {
            // Redis logs the actual ID in place of `*`, unless the message was a duplicate. The reply of a replay is discarded.
            matches!(self.wanted, NewId::Automatic).then_some(Id::MIN)
        } else {
            editor.stream().entry_of(message, self.now_ms)
        };
        if let Some(id) = original {
            if editor.stream().producers().is_some() {
                editor.count_duplicate();
            }
            return Ok(id);
        }
        let id = self.apply(Some(message), editor)?;
        editor.forget_expired(self.now_ms, FORGOTTEN_MAX);
        Ok(id)
    }
}

#[inline]
fn choose_id(wanted: NewId, last_id: Id, now_ms: u64) -> Result<Id> {
    let next = last_id
        .next()
        .ok_or(Error::new("ERR The stream has exhausted the last possible ID, unable to add more items"))?;
    Ok(match wanted {
        NewId::Automatic => next.max(Id { ms: now_ms, seq: 0 }),
        NewId::InMillisecond(ms) if ms == next.ms => next,
        NewId::InMillisecond(ms) => Id { ms, seq: 0 },
        NewId::Exact(id) => id,
    })
}

pub(super) fn xtrim(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let mut trimming = Trimming::default();
    let mut index = 2;
    while trimming.parse_option(args, &mut index)? {}
    if index < args.len() {
        return Err(Error::SYNTAX);
    }
    trimming.validate(true)?;
    reply.count(keyspace.edit_stream(args.key(1, keyspace), |editor| trimming.apply(editor))?);
    Ok(())
}

pub(super) fn xdel(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let key = args.key(1, keyspace);
    if !keyspace.exists(key) {
        reply.count(0);
        return Ok(());
    }
    keyspace.edit_stream(key, |editor| {
        let ids: Vec<Id> = args.from(2).map(parse::id).collect::<Result<_>>()?;
        reply.count(ids.into_iter().filter_map(|id| editor.delete(id)).count());
        editor.notify("xdel");
        Ok(())
    })?
}

pub(super) fn xsetid(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let last_id = parse::id(args.at(2))?;
    let mut entries_added = None;
    let mut max_deleted_id = Id::MIN;
    for index in (3..args.len()).step_by(2) {
        if is_option(args, index, "ENTRIESADDED") {
            entries_added = Some(parse::natural(args, index + 1, "ERR entries_added must be positive")?);
        } else if is_option(args, index, "MAXDELETEDID") {
            max_deleted_id = parse::id(args.at(index + 1))?;
            if last_id < max_deleted_id {
                return Err(
                    "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id".into(),
                );
            }
        } else {
            return Err(Error::SYNTAX);
        }
    }
    let key = args.key(1, keyspace);
    if !keyspace.exists(key) {
        return Err(Error::NO_SUCH_KEY);
    }
    keyspace.edit_stream(key, |editor| {
        let stream = editor.stream();
        let old = stream.counters();
        if last_id < old.max_deleted_id {
            return Err("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id".into());
        }
        if stream.entries().last().is_some_and(|last| last_id < last.id) {
            return Err("ERR The ID specified in XSETID is smaller than the target stream top item".into());
        }
        if entries_added.is_some_and(|added| added < stream.len()) {
            return Err(
                "ERR The entries_added specified in XSETID is smaller than the target stream length".into()
            );
        }
        editor.set_counters(Counters {
            last_id,
            max_deleted_id: if max_deleted_id == Id::MIN { old.max_deleted_id } else { max_deleted_id },
            entries_added: entries_added.map_or(old.entries_added, |added| added as u64),
        });
        editor.notify("xsetid");
        reply.ok();
        Ok(())
    })?
}

pub(super) fn xlen(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.count(keyspace.stream(args.key(1, keyspace))?.map_or(0, Stream::len));
    Ok(())
}
