//! ACL LOG: the requests and logins that a node has recently denied. Core 0 keeps the log for all cores.

use crate::acl::denial::Denial;
use crate::protocol::reply::write_field;
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::VecDeque;
use wire::resp::Writer;

/// As in Redis, a repeated denial is merged into its existing entry. That entry must be among the newest `MERGE_DEPTH` entries, and must
/// have been updated within the last `MERGE_AGE_MAX_MS` milliseconds.
const MERGE_DEPTH: usize = 10;
const MERGE_AGE_MAX_MS: u64 = 60_000;

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct AclLogEntry {
    denial: Denial,
    /// `toplevel`, `multi` or `lua`.
    context: String,
    /// The line of CLIENT LIST for the last client that was denied.
    client: String,
    id: u64,
    count: u64,
    created_ms: u64,
    updated_ms: u64,
    /// The time since the last update. It is set when the entry is read.
    age_ms: u64,
}

impl AclLogEntry {
    pub fn new(denial: Denial, context: &str, client: &str, now_ms: u64) -> Self {
        Self {
            denial,
            context: context.to_owned(),
            client: client.trim_end().to_owned(),
            id: 0,
            count: 1,
            created_ms: now_ms,
            updated_ms: now_ms,
            age_ms: 0,
        }
    }

    pub fn bytes(&self) -> usize {
        self.denial.object.len() + self.denial.user.len() + self.client.len()
    }

    pub fn write(&self, into: &mut Writer<'_>) {
        let write_number = |into: &mut Writer<'_>, name: &str, number: u64| {
            into.bulk(name.as_bytes());
            into.integer(number as i64);
        };
        into.map(10);
        write_number(into, "count", self.count);
        write_field(into, "reason", self.denial.reason.name());
        write_field(into, "context", &self.context);
        into.bulk(b"object");
        into.bulk(&self.denial.object);
        write_field(into, "username", &self.denial.user);
        into.bulk(b"age-seconds");
        into.double(self.age_ms as f64 / 1000.0);
        write_field(into, "client-info", &self.client);
        write_number(into, "entry-id", self.id);
        write_number(into, "timestamp-created", self.created_ms);
        write_number(into, "timestamp-last-updated", self.updated_ms);
    }
}

#[derive(Debug, Default)]
pub struct AclLog {
    /// The newest entry is first.
    entries: VecDeque<AclLogEntry>,
    next_id: u64,
}

impl AclLog {
    pub fn add(&mut self, mut new: AclLogEntry, length_max: usize) {
        let equal = self.entries.iter().take(MERGE_DEPTH).position(|old| {
            old.denial == new.denial
                && old.context == new.context
                && old.updated_ms.abs_diff(new.updated_ms) <= MERGE_AGE_MAX_MS
        });
        if let Some(old) = equal.and_then(|index| self.entries.remove(index)) {
            new = AclLogEntry { id: old.id, count: old.count + 1, created_ms: old.created_ms, ..new };
        } else {
            new.id = self.next_id;
            self.next_id += 1;
        }
        self.entries.push_front(new);
        self.entries.truncate(length_max);
    }

    pub fn newest(&self, count: usize, now_ms: u64) -> Vec<AclLogEntry> {
        let with_age = |entry: &AclLogEntry| AclLogEntry {
            age_ms: now_ms.saturating_sub(entry.updated_ms),
            ..entry.clone()
        };
        self.entries.iter().take(count).map(with_age).collect()
    }

    pub fn clear(&mut self) {
        self.entries.clear();
    }
}
