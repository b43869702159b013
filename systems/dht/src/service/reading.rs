//! Reads RESP requests.
//!
//! Short requests that arrived together are parsed ahead in a batch, so that the memory of all their keys is fetched at once. Each request
//! is still dispatched and checked against the limits individually. When a client has too many outstanding requests or buffered replies,
//! reading stops, and the runtime delivers the unread input again once the connection is resumed.

use super::Dht;
use super::dispatch::Parsed;
use super::prefetch::{PREFETCH_MIN, REQUEST_WORDS, locate};
use crate::clients::session::Session;
use crate::message::DhtContext;
use core::ops::Range;
use dht_data::commands::row::{Command, ON_FIELD};
use dht_data::keyspace::field_prefetch::prefetch_fields;
use machine::blob::BLOB_MIN;
use machine::{Blob, Input, Piece};
use smallvec::SmallVec;
use state::table::{EntryLocation, PREFETCH_MAX, Warming};
use state::{Slot, Table};
use wire::Outcome;
use wire::resp::{self, split_short};

/// The maximum number of words in a batch.
const BATCH_WORDS: usize = 4 * PREFETCH_MAX;

/// A request of a batch.
struct ReadAhead {
    command: Option<&'static Command>,
    words: u16,
    bytes: u32,
    key: (Slot, Option<EntryLocation>),
}

impl Dht {
    /// Reads as many requests as have arrived and may be read.
    #[inline]
    pub(super) fn read_resp(
        &mut self,
        session: &mut Session,
        input: &mut Input<'_>,
        cx: &mut impl DhtContext,
    ) {
        while self.clients.may_read(session, input, cx) {
            if !self.routing.is_needed() && self.read_batch(session, input, cx) {
                continue;
            }
            let Some(reader) = session.resp_reader() else { return };
            match reader.next(input.bytes()) {
                Outcome::Done { value, used } => self.read_one(session, &value, used, input, cx),
                Outcome::Partial { need } => {
                    if reader.blob_pending() {
                        input.require(need);
                    }
                    if need.max(input.bytes().len()) >= BLOB_MIN {
                        // From now on, the runtime's limit on the buffers of stalled clients covers this client.
                        cx.charge_buffers(session.conn, 0, 0);
                    }
                    return;
                }
                Outcome::Fault(_) if self.routing.is_needed() && self.gateway().divert_fault(session, cx) => {
                }
                Outcome::Fault(error) => {
                    let mut text = Vec::new();
                    error.write(&mut text);
                    self.clients.reply_raw(session, Piece::Bytes(&text));
                    session.is_closing = true;
                }
            }
        }
    }

    fn read_one(
        &mut self,
        session: &mut Session,
        request: &resp::Request<'_>,
        used: usize,
        input: &mut Input<'_>,
        cx: &mut impl DhtContext,
    ) {
        let words: SmallVec<&[u8], REQUEST_WORDS> = request.arguments(0).collect();
        let command = words.first().and_then(|name| self.engine.names.find(name));
        if self.routing.is_needed()
            && !words.is_empty()
            && self.gateway().divert(session, command, &words, input, used, cx)
        {
            return;
        }
        if self.must_postpone(session, command, &words) {
            return;
        }
        self.engine
            .stats
            .slow_request
            .weigh_with_last_word(&input.bytes()[..used], words.last().copied().unwrap_or_default());
        let blob = consume(input, used, request.blob());
        if !words.is_empty() {
            let (slot, located) = locate(command, &words, 0, &self.engine);
            let key = (slot, located.map(|(_, location)| location));
            self.dispatch(session, Parsed { command, words: &words, blob: blob.as_ref(), key }, cx);
        }
    }

    /// Dispatches the short requests at the front of the input. Returns whether there was any.
    #[inline]
    fn read_batch(&mut self, session: &mut Session, input: &mut Input<'_>, cx: &mut impl DhtContext) -> bool {
        let Some(limits) = session.short_request_limits() else { return false };
        let mut rest = input.bytes();
        let mut words = [&[][..]; BATCH_WORDS];
        let mut word_count = 0;
        let mut batch: SmallVec<ReadAhead, PREFETCH_MAX> = SmallVec::new();
        let mut keys: SmallVec<(&Table, EntryLocation), PREFETCH_MAX> = SmallVec::new();
        let mut warming = Warming::default();
        let mut has_fields = false;
        while batch.len() < PREFETCH_MAX
            && let Some((count, used)) = split_short(rest, &limits, &mut words[word_count..])
        {
            let request = &words[word_count..][..count];
            let command = self.engine.names.find(request[0]);
            let (slot, located) = locate(command, request, session.database, &self.engine);
            let key = (slot, located.map(|(_, location)| location));
            if let Some(located) = located {
                keys.push(located);
                warming.advance(&keys);
                has_fields |= command.is_some_and(|command| command.has(ON_FIELD));
            }
            batch.push(ReadAhead { command, words: count as u16, bytes: used as u32, key });
            word_count += count;
            rest = &rest[used..];
        }
        if keys.len() >= PREFETCH_MIN {
            warming.finish(&keys);
            if has_fields {
                let (mut rest, mut keys) = (&words[..], keys.iter());
                prefetch_fields(batch.iter().filter_map(|request| {
                    let words = rest.split_off(..usize::from(request.words))?;
                    let key = request.key.1.and_then(|_| keys.next())?;
                    Some((*key, request.command?.key_and_field(words)?))
                }));
            }
        }
        drop(keys);
        let mut words = &words[..];
        for request in &batch {
            let own_words;
            (own_words, words) = words.split_at(request.words.into());
            if session.is_closing
                || self.clients.is_blocked(session)
                || self.must_postpone(session, request.command, own_words)
            {
                break;
            }
            let used = request.bytes as usize;
            self.engine.stats.slow_request.weigh(used, &input.bytes()[..used]);
            let parsed = Parsed { command: request.command, words: own_words, blob: None, key: request.key };
            self.dispatch(session, parsed, cx);
            input.consume(used);
        }
        !batch.is_empty()
    }
}

/// Consumes a request of `used` bytes. `last` is the byte range of its last word. If that word is long, the word is returned as a blob. The
/// blob is usually the receive buffer itself.
pub(super) fn consume(input: &mut Input<'_>, used: usize, last: Option<Range<usize>>) -> Option<Blob> {
    let Some(last) = last.filter(|last| last.len() >= BLOB_MIN) else {
        input.consume(used);
        return None;
    };
    input.consume(last.start);
    let blob = input.take(last.len());
    input.consume(used - last.end);
    Some(blob)
}
