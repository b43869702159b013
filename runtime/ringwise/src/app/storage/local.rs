//! The storage of a single node. Each core keeps its keys in a `DurableMap`, and writes each transaction as one log record.

use super::draft::Changes;
use super::watchers::Watchers;
use super::{Access, Body, Caller, Outcome, Scope, Sealed, Storage, StorageSettings};
use crate::durable_map::{DurableMap, StoreError};
use machine::{Context, Metrics, Recovered, StorageEvent, TimerId};
use std::collections::VecDeque;

#[doc(hidden)]
impl Sealed for () {
    type Storage = Local;
    const IS_REPLICATED: bool = false;
}

pub(in crate::app) struct Local {
    /// Also holds back each result until the data that its closure read or wrote is durable.
    map: DurableMap<(Caller, Outcome)>,
    watchers: Watchers,
    finished: VecDeque<(Caller, Outcome)>,
}

impl Local {
    fn run(&mut self, caller: Caller, scope: &Scope, body: Body, cx: &mut impl Context) {
        let mut changes = Changes::default();
        let outcome = changes.run(self.map.entries(), body);
        if changes.bytes() > 0 {
            if let Err(refusal) = self.map.commit(changes.operations(), cx) {
                return self.finished.push_back((caller, Err(refusal.into())));
            }
            changes
                .operations()
                .filter_map(|change| change.key())
                .for_each(|key| self.watchers.on_change(key));
            return self.map.wait((caller, outcome));
        }
        let is_durable = match scope {
            Scope::Key(key) => self.map.is_durable(key),
            Scope::Prefix(prefix) => self.map.is_prefix_durable(prefix),
        };
        if is_durable {
            self.finished.push_back((caller, outcome));
        } else if self.map.is_disk_full() {
            // The result depends on an earlier write that is waiting for disk space.
            self.finished.push_back((caller, Err(StoreError::DiskFull.into())));
        } else if caller.may_wait {
            self.map.wait((caller, outcome));
        } else {
            self.finished.push_back((caller, Err(StoreError::Busy.into())));
        }
    }
}

impl Storage for Local {
    type Message = ();

    fn new(_: &StorageSettings, cx: &impl Context) -> Option<Self> {
        let map = DurableMap::with_pinned_keys(cx.shard());
        Some(Self { map, watchers: Watchers::default(), finished: VecDeque::new() })
    }

    fn start(&mut self, caller: Caller, access: Access, cx: &mut impl Context) {
        match access {
            Access::Read(scope, body) | Access::Write(scope, body) => self.run(caller, &scope, body, cx),
            Access::Watch(prefix, id) => self.watchers.add(prefix, id, caller),
            Access::Unwatch(prefix, id) => self.watchers.cancel(&prefix, id, caller),
            Access::CheckDisk => self.finished.push_back((caller, Ok(Box::new(self.map.is_disk_full())))),
        }
    }

    fn finished(&mut self) -> Option<(Caller, Outcome)> {
        self.finished.pop_front().or_else(|| self.map.released()).or_else(|| self.watchers.next_woken())
    }

    fn metrics(&self, into: &mut Metrics) {
        self.map.metrics(into);
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        self.map.on_recover(stored);
    }

    fn on_ready(&mut self, cx: &mut impl Context) {
        self.map.on_ready(cx);
    }

    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context) {
        self.map.on_storage(event, cx);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context) {
        self.map.on_timer(timer, cx);
    }
}
