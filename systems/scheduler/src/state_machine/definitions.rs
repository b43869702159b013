//! Stored definitions of jobs and schedules, grouped by the file that they came from.
//!
//! A file may be too large for one log entry, so it is uploaded in parts. The parts are staged as they arrive, and the entry with the last
//! part replaces the old file. The jobs that are started together (a *run*) therefore never come from two versions of a file, and an
//! interrupted upload changes nothing.

mod alarms;
mod file;
mod history;
pub(crate) mod hung;
mod occurrences;
mod schedules;

pub(crate) use file::{DefinitionFile, JobDefinition};
pub(crate) use occurrences::{Cause, ScheduleStep};
pub(crate) use schedules::Schedule;

use super::notifications::Receivers;
use super::transitions::AppliedEntry;
use super::{JobStore, Reply, RunState};
use crate::job::{JobId, JobSpec};
use crate::schedule::{Occurrence, ScheduleSpec};
use history::OccurrenceCounts;
use schedules::Schedules;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of schedules, and the approximate maximum size of all definitions in bytes.
const SCHEDULES_MAX: usize = 100_000;
const BYTES_MAX: usize = 128 << 20;

/// The maximum number of incomplete uploads. A further upload evicts the one that has been inactive for longest.
const UPLOADS_MAX: usize = 8;

/// An upload that has been inactive for this long is abandoned.
const UPLOAD_TIMEOUT_MS: u64 = 10 * 60 * 1000;

/// Each part of a snapshot holds the states of at most this many schedules.
const STATES_PER_PART: usize = 64;

#[derive(Serialize, Deserialize, Clone, Debug, PartialEq)]
pub(crate) enum DefinitionChange {
    /// Adds part `number` of `count` to an upload. The last part replaces the file, or deletes it if the upload is empty.
    Upload {
        key: String,
        file: String,
        number: usize,
        count: usize,
        part: DefinitionFile,
    },
    Steps(Vec<ScheduleStep>),
    SetPaused {
        id: String,
        is_paused: bool,
    },
    /// Starts a run of a schedule at a user's request.
    RunSchedule {
        key: String,
        id: String,
        now: Occurrence,
    },
    /// Starts a run of one job with its prerequisites, or of a whole file.
    RunJobs {
        key: String,
        file: String,
        job: Option<String>,
    },
}

impl DefinitionChange {
    /// Returns the changes that store `contents` under the name `file`. `key` must be unique.
    pub(crate) fn upload(key: &str, file: &str, contents: &DefinitionFile) -> Vec<Self> {
        let parts = contents.parts();
        let count = parts.len();
        let change =
            |(number, part)| Self::Upload { key: key.into(), file: file.into(), number, count, part };
        (1..).zip(parts).map(change).collect()
    }
}

/// A part of a snapshot.
#[derive(Serialize, Deserialize, Clone, Debug)]
pub(crate) enum DefinitionsPart {
    File { name: String, applied_ms: u64, part: DefinitionFile },
    Upload { key: String, received: usize, at_ms: u64, part: DefinitionFile },
    Schedules(Vec<Arc<Schedule>>),
    Totals(OccurrenceCounts),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct StoredFile {
    pub(crate) contents: Arc<DefinitionFile>,
    pub(crate) applied_ms: u64,
}

#[derive(Clone, Debug, Default)]
struct Upload {
    contents: DefinitionFile,
    received: usize,
    at_ms: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Definitions {
    pub(crate) files: BTreeMap<String, StoredFile>,
    /// There is exactly one state for each schedule in `files`.
    pub(crate) schedules: Schedules,
    /// The numbers of started, skipped and missed occurrences, summed over all schedules, including deleted ones.
    pub(crate) totals: OccurrenceCounts,
    uploads: BTreeMap<String, Upload>,
    bytes: usize,
}

impl Definitions {
    /// Returns the contents of a file, which are empty if there is no such file.
    pub(crate) fn contents(&self, file: &str) -> Arc<DefinitionFile> {
        self.files.get(file).map(|stored| stored.contents.clone()).unwrap_or_default()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns all defined jobs, including those of incomplete uploads.
    pub(super) fn job_specs(&self) -> impl Iterator<Item = &JobSpec> {
        let stored = self.files.values().map(|file| &*file.contents);
        let staged = self.uploads.values().map(|upload| &upload.contents);
        stored.chain(staged).flat_map(|file| file.jobs.values()).map(|job| &job.spec)
    }

    pub(crate) fn spec_of(&self, schedule: &Schedule) -> &Arc<ScheduleSpec> {
        let (file, name) = schedule.names();
        &self.files[file].contents.schedules[name]
    }

    /// Returns the schedule with this full name.
    pub(crate) fn schedule_spec(&self, name: &str) -> Option<&ScheduleSpec> {
        let (file, name) = name.split_once(':')?;
        Some(self.files.get(file)?.contents.schedules.get(name)?)
    }

    /// Whether `name` is the name of a file, or the full name of a job or a schedule.
    pub(super) fn has(&self, name: &str) -> bool {
        let Some((file, name)) = name.split_once(':') else { return self.files.contains_key(name) };
        let contents = self.files.get(file).map(|file| &file.contents);
        contents.is_some_and(|file| file.jobs.contains_key(name) || file.schedules.contains_key(name))
    }

    pub(crate) fn jobs_of(&self, schedule: &Schedule) -> Vec<(&String, &JobSpec)> {
        let spec = self.spec_of(schedule);
        self.files[schedule.names().0].contents.select(spec.jobs.as_deref(), spec.dependents)
    }

    /// Returns the schedules of a file that run this job, or all its schedules.
    pub(crate) fn schedules_of(&self, file: &str, job: Option<&str>) -> impl Iterator<Item = &Schedule> {
        let names = self.files.get(file).into_iter().flat_map(|stored| stored.contents.schedules.keys());
        let schedules = names.filter_map(move |name| Some(&**self.schedules.get(&format!("{file}:{name}"))?));
        schedules
            .filter(move |each| job.is_none_or(|job| self.jobs_of(each).iter().any(|(name, _)| *name == job)))
    }

    fn stage(&mut self, key: String, upload: Upload) {
        if self.uploads.len() >= UPLOADS_MAX
            && let Some((oldest, _)) = self.uploads.iter().min_by_key(|(_, upload)| upload.at_ms)
        {
            self.uploads.remove(&oldest.clone());
        }
        self.uploads.insert(key, upload);
    }

    fn replace(&mut self, at: AppliedEntry, file: String, new: DefinitionFile) -> Reply {
        let old = self.contents(&file);
        let bytes = self.bytes - old.bytes + new.bytes;
        if bytes > BYTES_MAX
            || self.schedules.count() - old.schedules.len() + new.schedules.len() > SCHEDULES_MAX
        {
            let limits = format!("{SCHEDULES_MAX} schedules and {} MiB of definitions", BYTES_MAX >> 20);
            return Reply::error(413, format!("a cluster stores at most {limits}: delete some first"));
        }
        self.bytes = bytes;
        for name in old.schedules.keys().filter(|name| !new.schedules.contains_key(*name)) {
            self.schedules.remove(&format!("{file}:{name}"));
        }
        for (name, spec) in new.schedules.iter().filter(|(name, spec)| old.schedules.get(*name) != Some(spec))
        {
            let id = format!("{file}:{name}");
            let mut schedule = self.schedules.remove(&id).unwrap_or_default();
            match old.schedules.get(name) {
                None => schedule.position.start_at(at.at_ms),
                Some(old) if old.has_same_times(spec) => {}
                Some(_) => schedule.position.change_timetable(at.at_ms),
            }
            self.schedules.insert(Arc::new(Schedule { id: id.into(), version: at.index, ..schedule }));
        }
        if new.jobs.is_empty() && new.schedules.is_empty() {
            self.files.remove(&file);
        } else {
            self.files.insert(file, StoredFile { contents: Arc::new(new), applied_ms: at.at_ms });
        }
        Reply::ok(serde_json::Value::Null)
    }

    pub(super) fn parts(&self) -> Vec<DefinitionsPart> {
        let mut parts = Vec::new();
        for (name, &StoredFile { ref contents, applied_ms }) in &self.files {
            let wrap = |part| DefinitionsPart::File { name: name.clone(), applied_ms, part };
            parts.extend(contents.parts().into_iter().map(wrap));
        }
        for (key, &Upload { ref contents, received, at_ms }) in &self.uploads {
            let wrap = |part| DefinitionsPart::Upload { key: key.clone(), received, at_ms, part };
            parts.extend(contents.parts().into_iter().map(wrap));
        }
        let states: Vec<_> = self.schedules.by_name().cloned().collect();
        parts
            .extend(states.chunks(STATES_PER_PART).map(|states| DefinitionsPart::Schedules(states.to_vec())));
        if self.totals != OccurrenceCounts::default() {
            parts.push(DefinitionsPart::Totals(self.totals));
        }
        parts
    }

    pub(super) fn restore(&mut self, part: DefinitionsPart) {
        match part {
            DefinitionsPart::File { name, applied_ms, part } => {
                let file =
                    self.files.entry(name).or_insert(StoredFile { applied_ms, ..StoredFile::default() });
                self.bytes -= file.contents.bytes;
                Arc::make_mut(&mut file.contents).extend(part);
                self.bytes += file.contents.bytes;
            }
            DefinitionsPart::Upload { key, received, at_ms, part } => {
                let upload =
                    self.uploads.entry(key).or_insert(Upload { received, at_ms, ..Upload::default() });
                upload.contents.extend(part);
            }
            DefinitionsPart::Schedules(states) => {
                for state in states {
                    self.schedules.insert(state);
                }
            }
            DefinitionsPart::Totals(totals) => self.totals = totals,
        }
    }
}

impl JobStore {
    pub(crate) fn definitions(&self) -> &Definitions {
        &self.topics.definitions
    }

    /// Returns the receivers of all defined jobs and schedules.
    pub(crate) fn defined_receivers(&self) -> Receivers {
        let schedules = self.definitions().files.values().flat_map(|file| file.contents.schedules.values());
        let mut receivers = self.receivers(None, self.definitions().job_specs());
        receivers.extend(schedules.map(|schedule| schedule.notify.clone()));
        receivers
    }

    pub(super) fn record_run_outcome(&mut self, id: JobId) {
        if let Some((name, outcome)) = self.run(id).map(|run| (run.name.clone(), run.state.name())) {
            self.topics.definitions.schedules.on_run_ended(&name, id, outcome);
            let ping = self.definitions().schedule_spec(&name).and_then(|spec| spec.ping.clone());
            if ping.is_some() && outcome == RunState::Finished.name() {
                let body = serde_json::json!({"schedule": name, "run": id.to_string()});
                self.notify([ping].into(), "succeeded", &format!("Schedule {name} succeeded"), body);
            }
        }
    }

    pub(super) fn change_definitions(&mut self, at: AppliedEntry, change: DefinitionChange) -> Reply {
        let definitions = &mut self.topics.definitions;
        definitions.uploads.retain(|_, upload| upload.at_ms.abs_diff(at.at_ms) < UPLOAD_TIMEOUT_MS);
        match change {
            DefinitionChange::Upload { key, file, number, count, part } => {
                let Upload { mut contents, received, .. } =
                    definitions.uploads.remove(&key).unwrap_or_default();
                if number != received + 1 {
                    return Reply::error(
                        503,
                        "the upload was interrupted and changed nothing: apply the file again",
                    );
                }
                if let Err(reply) =
                    part.jobs.values().try_for_each(|job| self.topics.files.check_inputs(&job.spec))
                {
                    return reply;
                }
                contents.extend(part);
                if number == count {
                    let reply = definitions.replace(at, file.clone(), contents);
                    self.forget_records(&file);
                    self.release_latest(&file);
                    return reply;
                }
                definitions.stage(key, Upload { contents, received: number, at_ms: at.at_ms });
                Reply::ok(serde_json::Value::Null)
            }
            DefinitionChange::Steps(steps) => {
                for step in steps {
                    self.take_step(at, step);
                }
                Reply::ok(serde_json::Value::Null)
            }
            DefinitionChange::SetPaused { id, is_paused } => self.set_paused(at, &id, is_paused),
            DefinitionChange::RunSchedule { key, id, now } => self.run_schedule(at, &key, &id, &now),
            DefinitionChange::RunJobs { key, file, job } => self.run_jobs(at, &key, &file, job),
        }
    }
}
