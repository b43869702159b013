//! A definition file, which holds the jobs and schedules that one `scheduler apply` stores. This module also compares two versions of a
//! file.

use crate::job::{JobSpec, Restriction};
use crate::schedule::ScheduleSpec;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The approximate size of the parts in which a file is written to the log and to snapshots, in bytes.
const PART_BYTES: usize = 256 << 10;

/// The approximate size of a definition's name and fixed fields, in bytes.
const OVERHEAD_BYTES: usize = 256;

#[derive(Serialize, Deserialize, Debug, PartialEq)]
pub(crate) struct JobDefinition {
    pub(crate) spec: JobSpec,
    /// The JSON that the client sent.
    pub(crate) source: Value,
    prerequisites: Vec<String>,
    bytes: usize,
}

impl JobDefinition {
    pub(crate) fn new(spec: JobSpec, source: Value) -> Self {
        let options = spec.options();
        let prerequisites = [options.after, options.after_any].concat();
        Self { bytes: OVERHEAD_BYTES + 2 * source.to_string().len(), spec, source, prerequisites }
    }
}

/// A whole file, or a part of one.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
pub(crate) struct DefinitionFile {
    pub(crate) jobs: BTreeMap<String, Arc<JobDefinition>>,
    pub(crate) schedules: BTreeMap<String, Arc<ScheduleSpec>>,
    /// The directory from which the file was applied. Only `scheduler apply` reads it, so it needs no feature level.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) origin: Option<String>,
    /// The jobs that directly depend on each job. [`Self::extend`] maintains this field and the next one.
    #[serde(skip)]
    dependents: BTreeMap<String, Vec<String>>,
    #[serde(skip)]
    pub(super) bytes: usize,
}

impl DefinitionFile {
    /// Adds one of the [`parts`](Self::parts) of a file.
    pub(super) fn extend(&mut self, part: Self) {
        self.origin = self.origin.take().or(part.origin);
        for (name, job) in part.jobs {
            for prerequisite in &job.prerequisites {
                self.dependents.entry(prerequisite.clone()).or_default().push(name.clone());
            }
            self.bytes += job.bytes;
            self.jobs.insert(name, job);
        }
        self.bytes += part.schedules.values().map(|spec| schedule_bytes(spec)).sum::<usize>();
        self.schedules.extend(part.schedules);
    }

    /// Splits the file into at least one part.
    pub(super) fn parts(&self) -> Vec<Self> {
        fn with_room(parts: &mut Vec<DefinitionFile>, bytes: usize) -> &mut DefinitionFile {
            if parts.last().is_some_and(|last| last.bytes > 0 && last.bytes + bytes > PART_BYTES) {
                parts.push(DefinitionFile::default());
            }
            let last = parts.last_mut().expect("there is at least one part");
            last.bytes += bytes;
            last
        }
        let mut parts = vec![Self { origin: self.origin.clone(), ..Self::default() }];
        for (name, job) in &self.jobs {
            with_room(&mut parts, job.bytes).jobs.insert(name.clone(), job.clone());
        }
        for (name, spec) in &self.schedules {
            with_room(&mut parts, schedule_bytes(spec)).schedules.insert(name.clone(), spec.clone());
        }
        parts
    }

    /// Returns the jobs in `names`, or all jobs if `names` is `None`. With `with_dependents`, the jobs that depend on them are added.
    /// Finally, the prerequisites of all selected jobs are added.
    pub(super) fn select(&self, names: Option<&[String]>, with_dependents: bool) -> Vec<(&String, &JobSpec)> {
        let Some(names) = names else {
            return self.jobs.iter().map(|(name, job)| (name, &job.spec)).collect();
        };
        let mut selected = names.iter().collect();
        if with_dependents {
            add_reachable(&mut selected, |name| self.dependents.get(name));
        }
        add_reachable(&mut selected, |name| self.jobs.get(name).map(|job| &job.prerequisites));
        let jobs = selected.into_iter().filter_map(|name| self.jobs.get_key_value(name));
        jobs.map(|(name, job)| (name, &job.spec)).collect()
    }

    /// Returns the file as the API accepts it.
    pub(crate) fn to_source(&self) -> Value {
        let jobs: BTreeMap<_, _> = self.jobs.iter().map(|(name, job)| (name, &job.source)).collect();
        json!({"jobs": jobs, "schedules": self.schedules})
    }

    /// Compares this file with its replacement.
    pub(crate) fn changes(&self, new: &Self) -> Changes {
        let mut changes = Changes::default();
        changes.compare("job", (&self.jobs, &new.jobs), |old, new| {
            // A job of an earlier release has limits that its source does not name.
            let differs = |each: &Restriction| old.spec.has(*each) != new.spec.has(*each);
            let implied = Restriction::ALL.into_iter().filter(differs).map(|each| each.field().to_owned());
            (old.spec != new.spec)
                .then(|| changed_fields(&old.source, &new.source).into_iter().chain(implied).collect())
        });
        changes.compare("schedule", (&self.schedules, &new.schedules), |old, new| {
            (old != new).then(|| changed_fields(&json!(old), &json!(new)))
        });
        changes
    }
}

fn schedule_bytes(spec: &ScheduleSpec) -> usize {
    let texts = spec.jobs.iter().flatten().chain(&spec.notify).chain([&spec.cron]);
    OVERHEAD_BYTES + texts.map(|text| text.len() + 3).sum::<usize>()
}

fn add_reachable<'a>(names: &mut BTreeSet<&'a String>, edges: impl Fn(&str) -> Option<&'a Vec<String>>) {
    let mut unvisited: Vec<&String> = names.iter().copied().collect();
    while let Some(name) = unvisited.pop() {
        unvisited.extend(edges(name).into_iter().flatten().filter(|next| names.insert(next)));
    }
}

fn changed_fields(old: &Value, new: &Value) -> BTreeSet<String> {
    let names = [old, new].into_iter().filter_map(Value::as_object).flat_map(|fields| fields.keys());
    names.filter(|name| old[name] != new[name]).cloned().collect()
}

/// The differences between two versions of a file.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    changes: Vec<Value>,
    unchanged: usize,
}

impl Changes {
    fn compare<T>(
        &mut self,
        kind: &str,
        (old, new): (&BTreeMap<String, T>, &BTreeMap<String, T>),
        changed_fields: impl Fn(&T, &T) -> Option<BTreeSet<String>>,
    ) {
        let mut add = |name: &str, action: &str, fields: BTreeSet<String>| {
            self.changes.push(json!({"kind": kind, "name": name, "action": action, "fields": fields}));
        };
        for (name, definition) in new {
            match old.get(name).map(|old| changed_fields(old, definition)) {
                None => add(name, "add", BTreeSet::new()),
                Some(Some(fields)) => add(name, "change", fields),
                Some(None) => self.unchanged += 1,
            }
        }
        for name in old.keys().filter(|name| !new.contains_key(*name)) {
            add(name, "remove", BTreeSet::new());
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    pub(crate) fn into_json(self, file: &str, is_dry_run: bool) -> Value {
        let mut reply = json!({"name": file, "dry_run": is_dry_run, "unchanged": self.unchanged});
        reply["changes"] = Value::Array(self.changes);
        reply
    }
}
