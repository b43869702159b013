//! Reads a stream of a running server in pages. The stream's counters and consumer groups (its outline) are read first, then the
//! pending entries of each group, and then the entries of the stream itself.
//!
//! The first step records the stream's last ID. Entries that are added after that step are not exported.

use super::source::{Replied, describe, integer, strings, time};
use crate::exchange::connection::Connection;
use dht::MessageWindow;
use dht::export::StreamRequests;
use reactor::ExitError;
use wire::resp::{Reply, write_request};

/// The ID of an entry, which consists of a time in milliseconds and a sequence number.
type Id = (u64, u64);

/// The part of a stream that is not yet read.
pub(super) struct StreamReader {
    requests: StreamRequests,
    last_id: Id,
    /// The groups that may have more pending entries. The last group in the list is read next.
    groups: Vec<UnreadGroup>,
    next_entry: Id,
}

struct UnreadGroup {
    index: usize,
    name: Vec<u8>,
    next: Id,
}

pub(super) struct Pending {
    id: Id,
    consumer: Vec<u8>,
    time_ms: u64,
    deliveries: u64,
}

pub(super) enum StreamPage {
    Pending(Vec<Pending>),
    Entries(Vec<(Id, Vec<Vec<u8>>)>),
}

impl StreamReader {
    /// Appends the XINFO request. Its reply must be passed to [`begin`](Self::begin).
    pub(super) fn ask_outline(key: &[u8], count: usize, requests: &mut Vec<u8>) {
        write_request(requests, &[b"XINFO", b"STREAM", key, b"FULL", b"COUNT", count.to_string().as_bytes()]);
    }

    /// Parses the reply of XINFO. Some counters are optional, because Redis 6 does not report them.
    pub(super) fn begin(key: &[u8], outline: Reply<'_>) -> Replied<Self> {
        let last_id = id(field(outline, "last-generated-id")?)?;
        let max_deleted_id = field(outline, "max-deleted-entry-id").and_then(id).unwrap_or_default();
        let entries_added = field(outline, "entries-added").and_then(number).unwrap_or(0);
        let mut requests = StreamRequests::new(key, last_id, max_deleted_id, entries_added);
        let limit = |name| field(outline, name).and_then(number).unwrap_or(0);
        requests.set_window(
            MessageWindow::new(limit("idmp-duration"), limit("idmp-maxsize")).unwrap_or_default(),
        );
        let mut groups = Vec::new();
        for group in items(field(outline, "groups")?)? {
            let name = bytes(field(group, "name")?)?;
            let consumers =
                items(field(group, "consumers")?)?.map(|consumer| bytes(field(consumer, "name")?));
            let consumers = consumers.collect::<Replied<_>>()?;
            let entries_read = field(group, "entries-read").and_then(number).ok();
            let index =
                requests.add_group(&name, id(field(group, "last-delivered-id")?)?, entries_read, consumers);
            let pending = parse_pending(field(group, "pending")?, |time_ms| time_ms)?;
            let has_more = (pending.len() as u64) < number(field(group, "pel-count")?)?;
            let next = add_pending(&mut requests, index, &pending);
            groups.extend(next.filter(|_| has_more).map(|next| UnreadGroup { index, name, next }));
        }
        Ok(Self { requests, last_id, groups, next_entry: (0, 0) })
    }

    /// Appends the requests for the next page, which has up to `count` items.
    pub(super) fn ask(&self, key: &[u8], count: usize, requests: &mut Vec<u8>) {
        let text = |(ms, sequence): Id| format!("{ms}-{sequence}").into_bytes();
        let count = count.to_string().into_bytes();
        let last = text(self.last_id);
        if let Some(group) = self.groups.last() {
            write_request(requests, &[b"TIME"]);
            write_request(requests, &[b"XPENDING", key, &group.name, &text(group.next), &last, &count]);
        } else {
            write_request(requests, &[b"XRANGE", key, &text(self.next_entry), &last, b"COUNT", &count]);
        }
    }

    pub(super) fn receive(&self, server: &mut Connection) -> Result<Replied<StreamPage>, ExitError> {
        if self.groups.is_empty() {
            return server.receive(|reply| {
                items(reply)?.map(parse_entry).collect::<Replied<_>>().map(StreamPage::Entries)
            });
        }
        // XPENDING reports the idle time of each entry. Subtracting that from the server's clock gives the time of the delivery.
        let now_ms = server.receive(time)?;
        server.receive(|reply| {
            let now_ms = now_ms.clone()? as u64;
            parse_pending(reply, |idle_ms| now_ms.saturating_sub(idle_ms)).map(StreamPage::Pending)
        })
    }

    /// Handles a page, and appends the commands that recreate its entries to `commands`. `count` is the number of items that were
    /// requested for the page. Returns the number of entries, and whether the stream has more pages.
    pub(super) fn on_page(
        &mut self,
        page: StreamPage,
        count: usize,
        commands: &mut Vec<u8>,
    ) -> (usize, bool) {
        match page {
            StreamPage::Pending(pending) => {
                let group = self.groups.pop().expect("pending entries are requested for the last group");
                let next = add_pending(&mut self.requests, group.index, &pending);
                self.groups.extend(
                    next.filter(|_| pending.len() == count).map(|next| UnreadGroup { next, ..group }),
                );
                (0, true)
            }
            StreamPage::Entries(entries) => {
                for (id, fields) in &entries {
                    let fields: Vec<&[u8]> = fields.iter().map(Vec::as_slice).collect();
                    self.requests.write_entry(*id, &fields, &mut appender(commands));
                }
                let next =
                    entries.last().and_then(|(id, _)| successor(*id)).filter(|_| entries.len() == count);
                self.next_entry = next.unwrap_or_default();
                (entries.len(), next.is_some())
            }
        }
    }

    /// Appends the commands that follow the entries.
    pub(super) fn finish(self, commands: &mut Vec<u8>) {
        self.requests.finish(&mut appender(commands));
    }
}

fn appender(commands: &mut Vec<u8>) -> impl FnMut(&[&[u8]]) -> bool {
    |words| {
        write_request(commands, words);
        true
    }
}

/// Adds a page of a group's pending entries to `requests`. Returns the ID at which the next page begins, or `None` if the page is
/// empty or ends with the highest possible ID.
fn add_pending(requests: &mut StreamRequests, group: usize, page: &[Pending]) -> Option<Id> {
    for Pending { id, consumer, time_ms, deliveries } in page {
        requests.add_pending(group, *id, consumer, *time_ms, *deliveries);
    }
    successor(page.last()?.id)
}

fn successor((ms, sequence): Id) -> Option<Id> {
    sequence.checked_add(1).map(|next| (ms, next)).or_else(|| Some((ms.checked_add(1)?, 0)))
}

/// Parses pending entries. Each row has an ID, a consumer, a time and a delivery count. `to_unix_ms` converts the time into Unix
/// milliseconds.
fn parse_pending(rows: Reply<'_>, to_unix_ms: impl Fn(u64) -> u64) -> Replied<Vec<Pending>> {
    let parse = |row| {
        let [entry, consumer, time, deliveries] = tuple(row)?;
        Ok(Pending {
            id: id(entry)?,
            consumer: bytes(consumer)?,
            time_ms: to_unix_ms(number(time)?),
            deliveries: number(deliveries)?,
        })
    };
    items(rows)?.map(parse).collect()
}

fn parse_entry(entry: Reply<'_>) -> Replied<(Id, Vec<Vec<u8>>)> {
    let [entry_id, fields] = tuple(entry)?;
    Ok((id(entry_id)?, strings(fields)?))
}

fn items(reply: Reply<'_>) -> Replied<impl Iterator<Item = Reply<'_>>> {
    if let Reply::Array(items) = reply { Ok(items.iter()) } else { Err(describe(reply)) }
}

fn tuple<const N: usize>(reply: Reply<'_>) -> Replied<[Reply<'_>; N]> {
    items(reply)?.collect::<Vec<_>>().try_into().map_err(|_| describe(reply))
}

/// Returns the value that follows `name` in an array of names and values.
fn field<'a>(map: Reply<'a>, name: &str) -> Replied<Reply<'a>> {
    let mut items = items(map)?;
    let mut pairs = std::iter::from_fn(|| items.next().zip(items.next()));
    let found = pairs.find(|(key, _)| matches!(key, Reply::Bulk(key) if *key == name.as_bytes()));
    found.map(|(_, value)| value).ok_or_else(|| format!("the reply of XINFO has no {name}"))
}

fn bytes(reply: Reply<'_>) -> Replied<Vec<u8>> {
    if let Reply::Bulk(bytes) = reply { Ok(bytes.to_vec()) } else { Err(describe(reply)) }
}

fn number(reply: Reply<'_>) -> Replied<u64> {
    integer(reply)?.try_into().map_err(|_| describe(reply))
}

fn id(reply: Reply<'_>) -> Replied<Id> {
    let parse = |text: &str| {
        let (ms, sequence) = text.split_once('-')?;
        ms.parse().ok().zip(sequence.parse().ok())
    };
    str::from_utf8(&bytes(reply)?).ok().and_then(parse).ok_or_else(|| describe(reply))
}
