//! The rows of the schedules (see `crate::schedules`). One core stores all of them.

use super::Store;
use super::record::Record;
use crate::schedules::rows::{BYTES_MAX, PAGE_MAX, Row, Selection, Write};
use core::ops::Bound::{Excluded, Included};
use machine::{Context, CoreId};
use std::collections::BTreeMap;

pub(crate) const SCHEDULES_CORE: CoreId = CoreId(0);

#[derive(Debug, Default)]
pub(crate) struct Schedules {
    /// The rows by application and revision.
    rows: BTreeMap<(String, u64), Row>,
    /// The revisions by application and name.
    revisions: BTreeMap<(String, String), u64>,
    last_revision: u64,
    bytes: usize,
}

impl Schedules {
    pub(crate) fn select(&self, app: &str, selection: Selection<'_>) -> Vec<Row> {
        let key = |revision| (app.to_owned(), revision);
        match selection {
            Selection::One(name) => {
                let revision = self.revisions.get(&(app.to_owned(), name.to_owned()));
                Vec::from_iter(revision.map(|revision| self.rows[&key(*revision)].clone()))
            }
            Selection::After(after) => {
                let rows = self.rows.range((Excluded(key(after)), Included(key(u64::MAX))));
                rows.take(PAGE_MAX).map(|(_, row)| row.clone()).collect()
            }
        }
    }

    /// Replaces a row. An empty text deletes it.
    pub(super) fn set(&mut self, app: &str, name: &str, revision: u64, text: &str) {
        let key = (app.to_owned(), name.to_owned());
        if let Some(old) =
            self.revisions.remove(&key).and_then(|old| self.rows.remove(&(app.to_owned(), old)))
        {
            self.bytes -= app.len() + name.len() + old.text.len();
        }
        self.last_revision = self.last_revision.max(revision);
        if !text.is_empty() {
            self.bytes += app.len() + name.len() + text.len();
            self.revisions.insert(key, revision);
            self.rows.insert(
                (app.to_owned(), revision),
                Row { name: name.to_owned(), revision, text: text.to_owned() },
            );
        }
    }

    pub(super) fn records(&self) -> impl Iterator<Item = Record<'_>> {
        self.rows.iter().map(|((app, _), Row { name, revision, text })| Record::Schedule {
            app,
            name,
            revision: *revision,
            text,
        })
    }
}

impl Store {
    /// Returns `false` if the schedules have no room for the write.
    pub(crate) fn write_schedule(
        &mut self,
        app: &str,
        name: &str,
        write: &Write,
        cx: &mut impl Context,
    ) -> bool {
        if write.is_limited && self.schedules.bytes >= BYTES_MAX {
            return false;
        }
        // The time keeps the revisions increasing even if a restart has lost the highest one.
        let revision = cx.wall_time().micros().max(self.schedules.last_revision + 1);
        self.schedules.set(app, name, revision, &write.text);
        self.log.append(&Record::Schedule { app, name, revision, text: &write.text }, None, cx);
        true
    }
}
