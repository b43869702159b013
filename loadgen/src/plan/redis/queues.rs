//! A model of the lists, sorted sets and streams that a capture writes, which shows whether a blocking command found an element.
//!
//! The model begins empty, and holds only hashes of keys and of list elements.

use super::words::{counted_keys, has_keyword, hash_of, number};
use std::collections::{BTreeMap, BTreeSet};

/// A list or a sorted set. The place of an element is its position or its score. A member of a sorted set also keeps its
/// name, which orders equal scores. The name is empty in a list.
#[derive(Default)]
struct Queue {
    by_place: BTreeSet<(i64, Box<[u8]>, u64)>,
    by_element: BTreeMap<(u64, i64), Box<[u8]>>,
}

impl Queue {
    fn insert(&mut self, place: i64, name: &[u8], element: u64) {
        self.by_place.insert((place, name.into(), element));
        self.by_element.insert((element, place), name.into());
    }

    fn remove_at(&mut self, place: i64, element: u64) {
        if let Some(name) = self.by_element.remove(&(element, place)) {
            self.by_place.remove(&(place, name, element));
        }
    }

    fn end(&self, is_left: bool) -> Option<(i64, u64)> {
        let end = if is_left { self.by_place.first() } else { self.by_place.last() };
        end.map(|(place, _, element)| (*place, *element))
    }

    fn push(&mut self, is_left: bool, element: u64) {
        let step = if is_left { -1 } else { 1 };
        self.insert(self.end(is_left).map_or(0, |(place, _)| place.saturating_add(step)), &[], element);
    }

    fn pop(&mut self, is_left: bool) -> Option<u64> {
        let (place, element) = self.end(is_left)?;
        self.remove_at(place, element);
        Some(element)
    }

    /// Removes occurrences of an element as `LREM` does. Returns whether there were any.
    fn remove(&mut self, element: u64, count: i64) -> bool {
        let all =
            self.by_element.range((element, i64::MIN)..=(element, i64::MAX)).map(|((_, place), _)| *place);
        let places: Vec<i64> = match count {
            0 => all.collect(),
            1.. => all.take(count as usize).collect(),
            _ => all.rev().take(count.unsigned_abs() as usize).collect(),
        };
        for place in &places {
            self.remove_at(*place, element);
        }
        !places.is_empty()
    }

    fn trim(&mut self, first: i64, last: i64) {
        let length = self.by_place.len() as i64;
        let [first, last] = [first, last].map(|index| if index < 0 { index + length } else { index });
        (0..first.min(length)).for_each(|_| _ = self.pop(true));
        (last.max(-1)..length - 1).for_each(|_| _ = self.pop(false));
    }

    /// Applies `ZADD` or `ZINCRBY`.
    fn add_members(&mut self, words: &[Vec<u8>]) -> Option<()> {
        let first = (2..words.len()).find(|at| number::<f64>(words, *at).is_some())?;
        let [only_adds, only_updates, only_raises, only_lowers, has_incr] = ["NX", "XX", "GT", "LT", "INCR"]
            .map(|option| (2..first).any(|at| has_keyword(words, at, option)));
        let increments = has_incr || has_keyword(words, 0, "ZINCRBY");
        for pair in words[first..].chunks(2) {
            let member = hash_of(pair.get(1)?);
            let old = self.score(member);
            let score = number::<f64>(pair, 0)? + if increments { old.unwrap_or(0.0) } else { 0.0 };
            let is_skipped = old.map_or(only_updates, |old| {
                only_adds || (only_raises && score <= old) || (only_lowers && score >= old)
            });
            if !is_skipped {
                // The bits of positive floats have the same order as their values.
                let magnitude = score.abs().to_bits() as i64;
                self.remove(member, 0);
                self.insert(if score < 0.0 { -magnitude } else { magnitude }, &pair[1], member);
            }
        }
        Some(())
    }

    fn score(&self, member: u64) -> Option<f64> {
        let ((_, place), _) = self.by_element.range((member, i64::MIN)..=(member, i64::MAX)).next()?;
        Some(f64::from_bits(place.unsigned_abs()).copysign(*place as f64))
    }
}

/// The numbers of entries that a stream has received, and that each of its groups has read.
#[derive(Default)]
struct Stream {
    added: u64,
    read: BTreeMap<u64, u64>,
}

impl Stream {
    /// Returns the number of entries that the slowest group has not read.
    fn unread(&self) -> u64 {
        self.added - self.read.values().copied().min().unwrap_or(0)
    }

    /// Applies `XADD`, and returns whether its options may have trimmed unread entries.
    fn add(&mut self, words: &[Vec<u8>]) -> bool {
        self.added += 1;
        (2..words.len()).any(|at| {
            // The limit may follow `~` or `=`.
            let limit = || number::<u64>(words, at + 1).or_else(|| number(words, at + 2));
            (has_keyword(words, at, "MAXLEN") && limit().is_some_and(|limit| self.unread() > limit))
                || (has_keyword(words, at, "MINID") && self.unread() > 1)
        })
    }
}

/// A command that takes elements.
pub(super) struct Take {
    pub(super) keys: Vec<u64>,
    count: u64,
    kind: TakeKind,
}

#[derive(Clone, Copy)]
enum TakeKind {
    Pop { is_left: bool },
    Move { is_left: bool, to: u64, is_to_left: bool },
    Read { group: u64 },
}

impl Take {
    pub(super) fn parse(database: u32, name: &str, words: &[Vec<u8>]) -> Option<Self> {
        let key = |word: &Vec<u8>| hash_of((database, word));
        let pop = TakeKind::Pop { is_left: name.ends_with("LPOP") || name.ends_with("MIN") };
        let is_left = |at| has_keyword(words, at, "LEFT") || has_keyword(words, at, "MIN");
        let (keys, count, kind) = match name {
            "LPOP" | "RPOP" | "ZPOPMIN" | "ZPOPMAX" => (words.get(1..2)?, number(words, 2).unwrap_or(1), pop),
            "BLPOP" | "BRPOP" | "BZPOPMIN" | "BZPOPMAX" => (words.get(1..words.len() - 1)?, 1, pop),
            "LMOVE" | "BLMOVE" | "RPOPLPUSH" | "BRPOPLPUSH" => {
                let (to, is_to_left) = (key(words.get(2)?), !has_keyword(words, 4, "RIGHT"));
                (&words[1..2], 1, TakeKind::Move { is_left: is_left(3), to, is_to_left })
            }
            "LMPOP" | "ZMPOP" | "BLMPOP" | "BZMPOP" => {
                let at = 1 + usize::from(name.starts_with('B'));
                let keys = counted_keys(words, at);
                let side = at + 1 + keys.len();
                (keys, number(words, side + 2).unwrap_or(1), TakeKind::Pop { is_left: is_left(side) })
            }
            "XREADGROUP" => {
                let rest = &words[stream_option(words, "STREAMS")? + 1..];
                let (keys, ids) = rest.split_at(rest.len() / 2);
                let count = stream_option(words, "COUNT").and_then(|at| number(words, at + 1));
                let group = hash_of(words.get(stream_option(words, "GROUP")? + 1)?);
                // Any other ID reads pending entries again.
                let keys = ids.iter().all(|id| id == b">").then_some(keys)?;
                (keys, count.filter(|count| *count > 0).unwrap_or(u64::MAX), TakeKind::Read { group })
            }
            _ => return None,
        };
        Some(Self { keys: keys.iter().map(key).collect(), count, kind })
    }

    /// Returns the places where the taken jobs stay until they are acknowledged: a list, or the pending entries of a group.
    pub(super) fn pending_lists(&self) -> Vec<u64> {
        match self.kind {
            TakeKind::Pop { .. } => Vec::new(),
            TakeKind::Move { to, .. } => vec![to],
            TakeKind::Read { group } => self.keys.iter().map(|key| hash_of((key, group))).collect(),
        }
    }
}

/// Returns the index of an option of `XREAD` or `XREADGROUP`.
pub(super) fn stream_option(words: &[Vec<u8>], option: &str) -> Option<usize> {
    let mut at = 1;
    while at < words.len() && !has_keyword(words, at, option) && !has_keyword(words, at, "STREAMS") {
        // The names of the group and the consumer could look like options.
        at += if has_keyword(words, at, "GROUP") { 3 } else { 1 };
    }
    has_keyword(words, at, option).then_some(at)
}

#[derive(Default)]
pub(super) struct Queues {
    queues: BTreeMap<u64, Queue>,
    streams: BTreeMap<u64, Stream>,
    /// The number of pending entries, by stream and group.
    pending: BTreeMap<u64, u64>,
    /// The keys that were changed in a way that the model does not follow.
    pub(super) uncertain: BTreeSet<u64>,
    /// The keys that may have gained elements. The caller empties this list after each request.
    pub(super) filled: Vec<u64>,
}

impl Queues {
    fn fill(&mut self, key: u64) -> &mut Queue {
        self.filled.push(key);
        self.queues.entry(key).or_default()
    }

    fn has_elements(&self, key: u64) -> bool {
        self.queues.get(&key).is_some_and(|queue| !queue.by_place.is_empty())
    }

    pub(super) fn can_serve(&self, take: &Take, key: u64) -> bool {
        match take.kind {
            TakeKind::Read { group } => self
                .streams
                .get(&key)
                .is_some_and(|stream| stream.added > *stream.read.get(&group).unwrap_or(&0)),
            TakeKind::Pop { .. } | TakeKind::Move { .. } => self.has_elements(key),
        }
    }

    pub(super) fn serve(&mut self, take: &Take) {
        for &key in &take.keys {
            if let TakeKind::Move { to, .. } = take.kind
                && self.uncertain.contains(&key)
            {
                self.distrust(to);
            }
            match take.kind {
                _ if !self.can_serve(take, key) => {}
                TakeKind::Pop { is_left } => {
                    let queue = self.queues.entry(key).or_default();
                    return (0..take.count).map_while(|_| queue.pop(is_left)).for_each(drop);
                }
                TakeKind::Move { is_left, to, is_to_left } => {
                    if let Some(element) = self.queues.entry(key).or_default().pop(is_left) {
                        self.fill(to).push(is_to_left, element);
                    }
                }
                TakeKind::Read { group } => {
                    let stream = self.streams.entry(key).or_default();
                    let read = stream.read.entry(group).or_default();
                    let count = take.count.min(stream.added - *read);
                    *read += count;
                    *self.pending.entry(hash_of((key, group))).or_default() += count;
                }
            }
        }
    }

    /// Applies a command. If it acknowledges a job that the model does not have, returns that job's [pending list](Take::pending_lists).
    pub(super) fn apply(&mut self, database: u32, name: &str, words: &[Vec<u8>]) -> Option<u64> {
        let key_at = |index: usize| words.get(index).map(|word| hash_of((database, word)));
        let key = key_at(1)?;
        match name {
            "LPUSHX" | "RPUSHX" | "LINSERT" if !self.has_elements(key) => {}
            "LPUSH" | "RPUSH" | "LPUSHX" | "RPUSHX" => {
                let queue = self.fill(key);
                words[2..].iter().for_each(|element| queue.push(name.starts_with('L'), hash_of(element)));
            }
            "LREM" => {
                let (element, count) = (hash_of(words.get(3)?), number(words, 2)?);
                return (!self.queues.get_mut(&key).is_some_and(|queue| queue.remove(element, count)))
                    .then_some(key);
            }
            "LTRIM" => self.queues.get_mut(&key)?.trim(number(words, 2)?, number(words, 3)?),
            "ZADD" | "ZINCRBY" => self.fill(key).add_members(words)?,
            "ZREM" => {
                let queue = self.queues.get_mut(&key)?;
                words[2..].iter().for_each(|member| _ = queue.remove(hash_of(member), 0));
            }
            "DEL" | "UNLINK" => {
                for key in (1..).map_while(key_at) {
                    self.queues.remove(&key);
                    self.streams.remove(&key);
                }
            }
            "RENAME" if self.has_elements(key) && !self.uncertain.contains(&key) => {
                *self.fill(key_at(2)?) = self.queues.remove(&key)?
            }
            "XADD" => {
                if self.streams.entry(key).or_default().add(words) {
                    self.uncertain.insert(key);
                }
                self.filled.push(key);
            }
            "XGROUP" if has_keyword(words, 1, "CREATE") => {
                let stream = self.streams.entry(key_at(2)?).or_default();
                let read = if has_keyword(words, 4, "$") { stream.added } else { 0 };
                stream.read.entry(hash_of(words.get(3)?)).or_insert(read);
                if !["$", "0", "0-0"].iter().any(|id| has_keyword(words, 4, id)) {
                    self.distrust(key_at(2)?);
                }
            }
            "XACK" | "XACKDEL" => {
                let list = hash_of((key, hash_of(words.get(2)?)));
                let count = if name == "XACK" { words.len() as u64 - 3 } else { 1 };
                let pending = self.pending.entry(list).or_default();
                let is_unknown = *pending == 0;
                *pending = pending.saturating_sub(count);
                return is_unknown.then_some(list);
            }
            "XGROUP" if has_keyword(words, 1, "SETID") || has_keyword(words, 1, "DESTROY") => {
                self.distrust(key_at(2)?)
            }
            "XDEL" | "XTRIM" if self.streams.get(&key).is_some_and(|stream| stream.unread() > 0) => {
                self.distrust(key)
            }
            "RENAME" | "RENAMENX" | "COPY" => {
                [key, key_at(2)?].into_iter().for_each(|key| self.distrust(key))
            }
            "SORT" if has_keyword(words, words.len() - 2, "STORE") => self.distrust(key_at(words.len() - 1)?),
            "EXPIRE" | "PEXPIRE" | "LINSERT" | "LSET" | "MOVE" if self.has_elements(key) => {
                self.distrust(key)
            }
            _ if name.ends_with("STORE") || name.starts_with("ZREMRANGE") => self.distrust(key),
            _ => self.serve(&Take::parse(database, name, words)?),
        }
        None
    }

    fn distrust(&mut self, key: u64) {
        self.uncertain.insert(key);
        self.filled.push(key);
    }
}
