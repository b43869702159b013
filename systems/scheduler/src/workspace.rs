//! The directories of the attempts that have input or output files.
//!
//! The process supervisor creates and removes the directory of an ordinary job. A job with files needs a longer-lived directory,
//! called a *workspace*. The workspace is created before the program starts, so that the inputs can be unpacked. It is kept after
//! the program ends, so that the outputs can be stored. The worker starts the program once [`Workspaces::prepare`] returns true,
//! and reports the result once [`Workspaces::finish`] returns true.

mod directory;
mod phases;
mod sources;

use crate::chunks::{ChunkStore, Failure};
use crate::config::Config;
use crate::job::{Job, JobId, JobResult};
use crate::state_machine::JobStore;
use core::ops::Range;
use machine::{Blob, BlockingWork, Command, Context, Parcel, PrivateDirectory, Rng, Sandbox, Ticket};
use phases::{Phase, Workspace};
use std::collections::BTreeMap;

/// Marks the results of the blocking work that workspaces run on the thread pool.
pub(crate) const WORKSPACES: Ticket = Ticket(u64::from_be_bytes(*b"job dirs"));

/// The maximum number of workspaces that unpack inputs at the same time. The same limit applies separately to the workspaces that
/// are storing outputs. Further workspaces wait.
const TRANSFERS_MAX: usize = 16;

type AttemptId = (JobId, u32);

#[derive(Debug)]
pub(crate) struct Workspaces {
    parent: Box<str>,
    /// Cycles through the Unix user IDs in `WorkerConfig::job_users`. A new workspace is owned by the next ID that is not in use.
    users: core::iter::Cycle<Range<u32>>,
    rng: Rng,
    all: BTreeMap<AttemptId, Workspace>,
    work: BlockingWork<AttemptId, Phase>,
}

impl Workspaces {
    pub(crate) fn new(config: &Config, rng: Rng) -> Self {
        Self {
            parent: config.worker.work_dir.clone(),
            users: config.worker.job_users.clone().cycle(),
            rng,
            all: BTreeMap::new(),
            work: BlockingWork::new().ticket(WORKSPACES),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether a job has inputs, or whether it or a prerequisite declares outputs. A prerequisite counts even if it has failed and
    /// passes on no files, so that the job's directory does not depend on the outcome.
    pub(crate) fn has_files(job: &Job, store: &JobStore) -> bool {
        let prerequisites = job.prerequisites().filter_map(|each| store.job(each.id));
        job.spec.options().inputs.is_some()
            || prerequisites.chain([job]).any(|each| !each.spec.options().outputs.is_empty())
    }

    /// Creates a workspace for a job's latest attempt, if the job needs a workspace. Returns whether the attempt may be launched.
    pub(crate) fn prepare(&mut self, job: &Job, store: &JobStore) -> bool {
        if let Some(workspace) = self.all.get(&(job.id, job.attempt)) {
            return matches!(workspace.phase, Phase::Running(_) | Phase::Ended(_));
        }
        let options = job.spec.options();
        let sources = sources::of(job, &options, store);
        if sources.is_empty() && options.outputs.is_empty() && !options.keep_output {
            return true;
        }
        let upload = self.rng.next_u64();
        let path = format!("{}/{}-{upload:x}", self.parent, job.id);
        let owner = self.users.find(|user| self.all.values().all(|other| other.owner != Some(*user)));
        self.all.insert((job.id, job.attempt), Workspace::new((path, owner), upload, &options, sources));
        false
    }

    /// Makes a command run in the attempt's workspace, unless it has a working directory. Fails if the workspace could not be prepared.
    pub(crate) fn adapt(&self, id: AttemptId, command: &mut Command) -> Result<(), String> {
        let Some(Workspace { phase, path, owner, .. }) = self.all.get(&id) else { return Ok(()) };
        if let Phase::Ended(Some(why)) = phase {
            return Err(why.clone());
        }
        command.dir = Some(path.as_str().into());
        command.sandbox.directory = PrivateDirectory::Prepared { owner: *owner };
        command.env.push(("JOB_DIR".into(), path.as_str().into()));
        // Another job may have replaced the directory with a symbolic link. A working directory is resolved
        // inside the sandbox, so such a link cannot lead out of the sandbox.
        command.sandbox.working_directory.get_or_insert_with(|| path.as_str().into());
        Ok(())
    }

    /// Moves the buffered stdout and stderr bytes from `streams` into the workspace. The bytes stay in `streams` if earlier output is still
    /// waiting for the disk.
    pub(crate) fn keep_output(&mut self, id: AttemptId, streams: [&mut Vec<u8>; 2]) {
        if let Some(workspace) = self.all.get_mut(&id).filter(|workspace| !workspace.has_unwritten_output()) {
            workspace.unwritten = streams.map(core::mem::take);
        }
    }

    /// Starts to store the outputs of an attempt that has ended. Returns `true` once that is complete, after recording
    /// any problem in `result`.
    pub(crate) fn finish(&mut self, id: AttemptId, result: &mut JobResult) -> bool {
        let Some(workspace) = self.all.get_mut(&id) else { return true };
        workspace.has_succeeded.get_or_insert(result.is_success());
        let Phase::Ended(problem) = &mut workspace.phase else { return false };
        if let Some(problem) = problem.take().filter(|problem| result.why.as_ref() != Some(problem)) {
            *(if result.is_success() { &mut result.why } else { &mut result.note }) = Some(problem);
        }
        true
    }

    /// Continues the transfers, and removes the workspaces for which `is_needed` returns false. Returns `true` if a workspace has
    /// changed its phase, in which case `step` should be called again at once.
    pub(crate) fn step(
        &mut self,
        is_needed: impl Fn(AttemptId) -> bool,
        store: &JobStore,
        chunks: &mut ChunkStore,
        cx: &mut impl Context,
    ) -> bool {
        let is_over =
            |id: &_, workspace: &mut Workspace| !matches!(workspace.phase, Phase::Working) && !is_needed(*id);
        for (id, mut workspace) in self.all.extract_if(.., is_over) {
            workspace.abandon_upload(chunks);
            let sandbox = Sandbox { directory: PrivateDirectory::Discard, ..Sandbox::default() };
            cx.spawn(Command { dir: Some(workspace.path.as_str().into()), sandbox, ..Command::default() });
            // The files with the program's output are already unlinked, so closing them frees their disk blocks. That is slow for a large
            // file, so the workspace is dropped on the thread pool.
            let close = move || {
                drop(workspace);
                Phase::Ended(None)
            };
            self.work.run(id, close, cx);
        }
        let mut transfers = [0; 2];
        for workspace in self.all.values().filter(|workspace| workspace.is_transferring) {
            transfers[usize::from(workspace.has_succeeded.is_some())] += 1;
        }
        let mut has_changed = false;
        for (id, workspace) in &mut self.all {
            if workspace.awaits_transfer() {
                let count = &mut transfers[usize::from(workspace.has_succeeded.is_some())];
                if *count >= TRANSFERS_MAX {
                    continue;
                }
                *count += 1;
                workspace.is_transferring = true;
            }
            let before = core::mem::discriminant(&workspace.phase);
            if let Some(work) = workspace.step(*id, store, chunks, cx) {
                self.work.run(*id, work, cx);
            }
            has_changed |= before != core::mem::discriminant(&workspace.phase);
        }
        has_changed
    }

    pub(crate) fn on_work_done(&mut self, result: Parcel) {
        let (id, phase) = self.work.on_work_done(result);
        if let Some(workspace) = self.all.get_mut(&id) {
            workspace.set_phase(phase.unwrap_or_else(|error| Phase::Ended(Some(error.to_string()))));
        }
    }

    /// Delivers the result of a chunk read or write to the workspace that started it. `upload` identifies the workspace.
    pub(crate) fn on_reply(&mut self, upload: u64, reply: Result<Blob, Failure>) {
        if let Some(workspace) = self.all.values_mut().find(|workspace| workspace.upload == upload) {
            workspace.on_reply(reply);
        }
    }
}
