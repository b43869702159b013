//! Checks that one Redis could have given the replies to concurrent pipelines.
//!
//! Every write appends a unique mark to a string, so each reply reveals the version of the key that the request found. Unlike
//! [`history`](crate::history), this check therefore needs no search, and can handle long pipelines.

use crate::resp::{Reply, Request};
use std::collections::BTreeMap;

const MARK_BYTES: usize = 6;

#[derive(Debug)]
pub(super) struct Operation {
    pub(super) request: Request,
    /// Distinct keys.
    keys: Vec<usize>,
    /// The text that a write appends to each key.
    mark: Option<String>,
    /// For each key, the number of writes before this operation. It is empty until the reply has arrived.
    versions: Vec<usize>,
    sent_at: usize,
    answered_at: Option<usize>,
}

impl Operation {
    /// Returns a read of `keys`, or a write if it has a unique `number`.
    pub(super) fn new(keys: Vec<usize>, number: Option<usize>, sent_at: usize) -> Self {
        let mark = number.map(|number| format!("{number:0MARK_BYTES$}"));
        let request = match (&mark, &keys[..]) {
            (None, [key]) => Request::command(&format!("STRLEN key{key}")),
            (None, _) => read_all(keys.iter().copied()),
            (Some(mark), [key]) => Request::command(&format!("APPEND key{key} {mark}")),
            (Some(mark), _) => Request::transaction(
                &keys.iter().map(|key| format!("APPEND key{key} {mark}")).collect::<Vec<_>>(),
            ),
        };
        Self { request, keys, mark, versions: Vec::new(), sent_at, answered_at: None }
    }

    pub(super) fn on_reply(&mut self, reply: &Reply, at: usize) {
        let replies = if self.keys.len() == 1 { std::slice::from_ref(reply) } else { reply.items() };
        let length = |reply: &Reply| {
            if let Reply::Integer(length) = reply { *length as usize } else { text(reply).len() }
        };
        let own = usize::from(self.mark.is_some());
        self.versions = replies.iter().map(|reply| length(reply) / MARK_BYTES - own).collect();
        self.answered_at = Some(at);
    }

    fn accesses(&self) -> impl Iterator<Item = (usize, usize)> {
        self.keys.iter().copied().zip(self.versions.iter().copied())
    }

    /// Returns the versions to which a write has appended its mark, if `data` has that mark.
    fn versions_in(&self, data: &[Reply]) -> Option<Vec<usize>> {
        let mark = self.mark.as_ref()?.as_bytes();
        let find = |key: &usize| text(&data[*key]).chunks(MARK_BYTES).position(|found| found == mark);
        let versions: Vec<_> = self.keys.iter().filter_map(find).collect();
        assert!(versions.is_empty() || versions.len() == self.keys.len(), "{self:?} has survived in part");
        (!versions.is_empty()).then_some(versions)
    }
}

pub(super) fn read_all(keys: impl Iterator<Item = usize>) -> Request {
    Request::command(&format!("MGET {}", keys.map(|key| format!("key{key}")).collect::<Vec<_>>().join(" ")))
}

fn text(reply: &Reply) -> &[u8] {
    match reply {
        Reply::Bulk(text) => text,
        Reply::Nil => &[],
        other => panic!("unexpected reply {other:?}"),
    }
}

/// Returns the operations of one client that precede the crash after which the keys had the values `data`.
///
/// # Panics
/// Panics if a write has survived without an earlier operation. If `keeps_replies` is set, also panics if a reply shows lost data.
pub(super) fn survivors(operations: Vec<Operation>, data: &[Reply], keeps_replies: bool) -> Vec<Operation> {
    let mut survivors = Vec::new();
    let mut lost = None;
    for operation in operations {
        if let Some(versions) = operation.versions_in(data) {
            assert!(lost.is_none(), "{operation:?} has survived, but the earlier {lost:?} has not");
            assert!(
                operation.answered_at.is_none() || operation.versions == versions,
                "{operation:?} has moved"
            );
            survivors.push(Operation { versions, ..operation });
        } else if operation.mark.is_some()
            || operation.accesses().any(|(key, version)| version > text(&data[key]).len() / MARK_BYTES)
        {
            assert!(!keeps_replies || operation.answered_at.is_none(), "{operation:?} was lost");
            lost.get_or_insert(operation);
        } else if operation.answered_at.is_some() && lost.is_none() {
            survivors.push(operation);
        }
    }
    survivors
}

/// Checks that the operations have a serial order that explains their versions, keeps the order of each client, and respects real time.
pub(super) fn check_order(clients: &[Vec<Operation>]) {
    let mut unread: BTreeMap<(usize, usize), usize> = BTreeMap::new();
    let reads = clients.iter().flatten().filter(|operation| operation.mark.is_none());
    reads.flat_map(Operation::accesses).for_each(|access| *unread.entry(access).or_default() += 1);
    let mut versions: BTreeMap<usize, usize> = BTreeMap::new();
    let mut queues: Vec<&[Operation]> = clients.iter().map(Vec::as_slice).collect();
    while queues.iter().any(|queue| !queue.is_empty()) {
        let heads = || queues.iter().map(|queue| queue.first());
        let first_reply = heads().flatten().filter_map(|operation| operation.answered_at).min();
        // A write must wait for all reads of the version that it replaces. No choice among the ready operations is then wrong.
        let is_ready = |operation: &Operation| {
            first_reply.is_none_or(|at| operation.sent_at < at)
                && operation.accesses().all(|access @ (key, version)| {
                    versions.get(&key).copied().unwrap_or(0) == version
                        && (operation.mark.is_none() || unread.get(&access).is_none_or(|reads| *reads == 0))
                })
        };
        let Some(client) = heads().position(|head| head.is_some_and(is_ready)) else {
            panic!("no serial order can continue with one of {:#?}", heads().flatten().collect::<Vec<_>>());
        };
        let operation = queues[client].split_off_first().expect("the operation is ready");
        for access @ (key, version) in operation.accesses() {
            if operation.mark.is_some() {
                versions.insert(key, version + 1);
            } else {
                *unread.entry(access).or_default() -= 1;
            }
        }
    }
}
