//! The catalog of stored files. A *file set*, such as a job's inputs, is stored in pieces called *chunks*. The catalog lists the chunks of
//! each set, and never contains their bytes.
//!
//! A chunk enters the catalog after a majority of the nodes have stored it. Until then, it looks like garbage to those nodes, and they
//! might delete it. *Epochs* resolve this race without clocks. A node deletes chunks only after it has proposed and applied a `Sweep`
//! entry, and every `Sweep` begins a new epoch. Before a node proposes the `Append` that adds a chunk to the catalog, it checks that a
//! majority of the nodes have the chunk. The `Append` carries the epoch of that check. If a sweep has begun a new epoch since then, copies
//! may have been deleted, so the `Append` is ignored and the node repeats the check.

use super::{AppliedEntry, JobStore, Reply};
use crate::file_set::{Digest, Manifest, SET_CHUNKS_MAX};
use crate::job::{Job, JobId, JobSpec};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An upload is dropped if it gains no chunk for this long.
pub(crate) const UPLOAD_IDLE_MS: u64 = 15 * 60 * 1000;

/// The maximum number of chunks in all sets and uploads, which allows up to 2 TiB. It bounds the catalog's memory.
const REFERENCES_MAX: usize = 2 << 20;

/// The maximum number of chunks in one part of a snapshot.
const PART_CHUNKS_MAX: usize = 4096;

/// A chunk's place in an upload. The uploader chooses the upload's ID at random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UploadedChunk {
    pub(crate) upload: u64,
    pub(crate) number: u32,
    pub(crate) is_index: bool,
    pub(crate) digest: Digest,
}

/// The files that an attempt has produced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outputs {
    pub(crate) job: JobId,
    pub(crate) attempt: u32,
    pub(crate) set: Digest,
    pub(crate) count: u64,
    pub(crate) bytes: u64,
    /// Those of the job's declared output paths that the program has actually produced.
    pub(crate) paths: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FileOperation {
    Append {
        chunk: UploadedChunk,
        epoch: u64,
    },
    /// Turns a client's upload into a set. If the set already exists, this only restarts the period (`keep_ms`) for which sweeps keep an
    /// unused set.
    Seal {
        upload: u64,
        set: Digest,
    },
    /// Turns a worker's upload into the outputs of an attempt.
    Attach {
        upload: u64,
        outputs: Outputs,
    },
    Abandon {
        upload: u64,
    },
    /// Begins a new epoch, and drops idle uploads. It also drops each set that no job uses, unless a client has sealed that set within the
    /// last `keep_ms` milliseconds.
    Sweep {
        node: u16,
        token: u64,
        keep_ms: u64,
    },
}

/// A part of a snapshot. A large set or upload spans several parts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum FilePart {
    Epoch(u64),
    Chunks(Vec<(u64, Digest)>),
    Set { id: Digest, sealed_ms: u64, is_index: bool, chunks: Vec<Digest> },
    Upload { changed_ms: u64, chunks: Vec<UploadedChunk> },
    Outputs(Arc<Outputs>),
}

#[derive(Clone, Debug, Default)]
struct StoredSet {
    manifest: Arc<Manifest>,
    /// When a client last sealed the set, or 0.
    sealed_ms: u64,
}

#[derive(Clone, Debug, Default)]
struct Upload {
    chunks: BTreeMap<u32, UploadedChunk>,
    changed_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct ChunkUse {
    /// The index of the log entry that added the chunk.
    index: u64,
    references: u32,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) epoch: u64,
    /// The token of each node's last sweep, by which the node recognizes that its sweep has been applied. Snapshots omit this map, so a
    /// node may repeat a sweep, which is harmless.
    pub(crate) sweeps: BTreeMap<u16, u64>,
    chunks: BTreeMap<Digest, ChunkUse>,
    by_index: BTreeMap<u64, Digest>,
    references: usize,
    sets: BTreeMap<Digest, StoredSet>,
    uploads: BTreeMap<u64, Upload>,
    outputs: BTreeMap<JobId, Arc<Outputs>>,
}

impl Catalog {
    pub(crate) fn chunk_count(&self) -> usize {
        self.chunks.len()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.references >= REFERENCES_MAX
    }

    /// Returns the index of the log entry that added a chunk.
    pub(crate) fn index_of(&self, digest: Digest) -> Option<u64> {
        self.chunks.get(&digest).map(|chunk| chunk.index)
    }

    /// Returns the chunks that were added after the log entry at `index`, oldest first.
    pub(crate) fn chunks_after(&self, index: u64) -> impl Iterator<Item = (u64, Digest)> {
        self.by_index.range(index.saturating_add(1)..).map(|(index, digest)| (*index, *digest))
    }

    pub(crate) fn manifest(&self, set: Digest) -> Option<&Arc<Manifest>> {
        self.sets.get(&set).map(|set| &set.manifest)
    }

    /// Whether an upload has a chunk with this number.
    pub(crate) fn is_appended(&self, chunk: &UploadedChunk) -> bool {
        self.uploads.get(&chunk.upload).is_some_and(|upload| upload.chunks.contains_key(&chunk.number))
    }

    pub(crate) fn uploaded_count(&self, upload: u64) -> usize {
        self.uploads.get(&upload).map_or(0, |upload| upload.chunks.len())
    }

    /// Returns the files of a job's last attempt.
    pub(crate) fn outputs(&self, job: &Job) -> Option<&Outputs> {
        self.outputs.get(&job.id).map(Arc::as_ref).filter(|outputs| outputs.attempt == job.attempt)
    }

    pub(super) fn on_job_removed(&mut self, job: JobId) {
        self.outputs.remove(&job);
    }

    /// Fails if a job refers to a set of input files that is not stored.
    pub(crate) fn check_inputs(&self, spec: &JobSpec) -> Result<(), Reply> {
        match spec.options().inputs.filter(|set| !self.sets.contains_key(set)) {
            Some(set) => {
                Err(Reply::error(422, format!("the inputs {set} are not stored: upload them again")))
            }
            None => Ok(()),
        }
    }

    fn append(&mut self, at: AppliedEntry, chunk: UploadedChunk) {
        if !self.is_appended(&chunk) && (chunk.number as usize) < SET_CHUNKS_MAX {
            let upload = self.uploads.entry(chunk.upload).or_default();
            upload.chunks.insert(chunk.number, chunk);
            upload.changed_ms = at.at_ms;
            self.retain(chunk.digest, at.index);
        }
    }

    fn retain(&mut self, digest: Digest, index: u64) {
        let chunk = self.chunks.entry(digest).or_insert(ChunkUse { index, references: 0 });
        chunk.references += 1;
        self.by_index.insert(chunk.index, digest);
        self.references += 1;
    }

    fn release(&mut self, digest: Digest) {
        let chunk = self.chunks.get_mut(&digest).expect("every referenced chunk is counted");
        chunk.references -= 1;
        self.references -= 1;
        if chunk.references == 0 {
            self.by_index.remove(&chunk.index);
            self.chunks.remove(&digest);
        }
    }

    fn abandon(&mut self, upload: u64) {
        for chunk in self.uploads.remove(&upload).unwrap_or_default().chunks.into_values() {
            self.release(chunk.digest);
        }
    }

    /// Ends an upload, and returns the set with this `id`. If the set does not exist yet, it is created from the
    /// upload, provided that the upload's manifest hashes to `id`. Returns `None` if the set cannot be created.
    fn seal(&mut self, upload: u64, id: Digest) -> Option<&mut StoredSet> {
        let mut manifest = Manifest::default();
        for chunk in self.uploads.remove(&upload).unwrap_or_default().chunks.into_values() {
            manifest.push(chunk.digest, chunk.is_index);
        }
        if !self.sets.contains_key(&id) && manifest.id() == id {
            self.sets.insert(id, StoredSet { manifest: Arc::new(manifest), sealed_ms: 0 });
        } else {
            manifest.chunks().for_each(|digest| self.release(digest));
        }
        self.sets.get_mut(&id)
    }

    pub(super) fn parts(&self) -> Vec<FilePart> {
        let mut parts = Vec::from_iter((self.epoch > 0).then_some(FilePart::Epoch(self.epoch)));
        let all: Vec<_> = self.chunks_after(0).collect();
        parts.extend(all.chunks(PART_CHUNKS_MAX).map(|chunks| FilePart::Chunks(chunks.to_vec())));
        for (&id, &StoredSet { ref manifest, sealed_ms }) in &self.sets {
            let part = |is_index, chunks: &[Digest]| FilePart::Set {
                id,
                sealed_ms,
                is_index,
                chunks: chunks.to_vec(),
            };
            parts.extend((manifest.len() == 0).then(|| part(true, &[])));
            parts.extend(manifest.index.chunks(PART_CHUNKS_MAX).map(|chunks| part(true, chunks)));
            parts.extend(manifest.data.chunks(PART_CHUNKS_MAX).map(|chunks| part(false, chunks)));
        }
        for upload in self.uploads.values() {
            let all: Vec<_> = upload.chunks.values().copied().collect();
            let part =
                |chunks: &[_]| FilePart::Upload { changed_ms: upload.changed_ms, chunks: chunks.to_vec() };
            parts.extend(all.chunks(PART_CHUNKS_MAX).map(part));
        }
        parts.extend(self.outputs.values().cloned().map(FilePart::Outputs));
        parts
    }

    /// Restores one part of a snapshot. The parts must arrive in the order in which they were written, because the `Chunks` parts supply
    /// the log index of every chunk to which the later parts refer.
    pub(super) fn restore(&mut self, part: FilePart) {
        match part {
            FilePart::Epoch(epoch) => self.epoch = epoch,
            FilePart::Chunks(chunks) => {
                self.chunks.extend(
                    chunks.into_iter().map(|(index, digest)| (digest, ChunkUse { index, references: 0 })),
                );
            }
            FilePart::Set { id, sealed_ms, is_index, chunks } => {
                chunks.iter().for_each(|digest| self.retain(*digest, 0));
                let set = self.sets.entry(id).or_default();
                set.sealed_ms = sealed_ms;
                chunks.into_iter().for_each(|digest| Arc::make_mut(&mut set.manifest).push(digest, is_index));
            }
            FilePart::Upload { changed_ms, chunks } => {
                chunks
                    .into_iter()
                    .for_each(|chunk| self.append(AppliedEntry { index: 0, at_ms: changed_ms }, chunk));
            }
            FilePart::Outputs(outputs) => drop(self.outputs.insert(outputs.job, outputs)),
        }
    }
}

impl JobStore {
    pub(super) fn apply_file_operation(&mut self, at: AppliedEntry, operation: FileOperation) -> Reply {
        let catalog = &mut self.topics.files;
        match operation {
            FileOperation::Append { chunk, epoch } if epoch == catalog.epoch => catalog.append(at, chunk),
            FileOperation::Append { .. } => {}
            FileOperation::Seal { upload, set } => match catalog.seal(upload, set) {
                Some(stored) => stored.sealed_ms = at.at_ms,
                None => {
                    return Reply::error(
                        409,
                        "the upload is incomplete or has expired: upload the files again",
                    );
                }
            },
            FileOperation::Attach { upload, outputs } => {
                let is_current = |job: &Job| job.state.is_with_worker() && job.attempt == outputs.attempt;
                if catalog.seal(upload, outputs.set).is_some()
                    && self.job(outputs.job).is_some_and(is_current)
                {
                    self.topics.files.outputs.insert(outputs.job, Arc::new(outputs));
                }
            }
            FileOperation::Abandon { upload } => catalog.abandon(upload),
            FileOperation::Sweep { node, token, keep_ms } => {
                let (uploads, sets) = self.expired_files(at.at_ms, keep_ms);
                let catalog = &mut self.topics.files;
                catalog.epoch += 1;
                catalog.sweeps.insert(node, token);
                uploads.into_iter().for_each(|upload| catalog.abandon(upload));
                for id in sets {
                    let set = catalog.sets.remove(&id).unwrap_or_default();
                    set.manifest.chunks().for_each(|digest| catalog.release(digest));
                }
            }
        }
        Reply::ok(json!({}))
    }

    /// Returns the uploads and the sets that a sweep at this time would drop.
    pub(crate) fn expired_files(&self, now_ms: u64, keep_ms: u64) -> (Vec<u64>, BTreeSet<Digest>) {
        let catalog = &self.topics.files;
        let idle =
            catalog.uploads.iter().filter(|(_, upload)| now_ms.abs_diff(upload.changed_ms) >= UPLOAD_IDLE_MS);
        let old = catalog.sets.iter().filter(|(_, set)| now_ms.abs_diff(set.sealed_ms) >= keep_ms);
        let mut unused: BTreeSet<Digest> = old.map(|(id, _)| *id).collect();
        // Array elements are skipped, because they have the same inputs as their array's job.
        let jobs = self.all_jobs().filter(|job| job.element().is_none()).map(|job| &job.spec);
        let inputs = self.definitions().job_specs().chain(jobs).filter_map(|spec| spec.options().inputs);
        let mut used = catalog.outputs.values().map(|outputs| outputs.set).chain(inputs);
        while !unused.is_empty()
            && let Some(set) = used.next()
        {
            unused.remove(&set);
        }
        (idle.map(|(id, _)| *id).collect(), unused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SWEEP: FileOperation = FileOperation::Sweep { node: 1, token: 1, keep_ms: 100 };

    fn append(upload: u64, epoch: u64) -> FileOperation {
        let chunk = UploadedChunk { upload, number: 0, is_index: true, digest: Digest::of(b"chunk") };
        FileOperation::Append { chunk, epoch }
    }

    fn seal(upload: u64) -> FileOperation {
        FileOperation::Seal {
            upload,
            set: Manifest { index: vec![Digest::of(b"chunk")], data: Vec::new() }.id(),
        }
    }

    #[test]
    fn sweep_keeps_the_inputs_of_staged_and_stored_definitions() {
        use crate::state_machine::{DefinitionChange, DefinitionFile, JobDefinition};

        let mut store = JobStore::default();
        for operation in [append(1, 0), seal(1)] {
            store.apply_file_operation(AppliedEntry { index: 1, at_ms: 0 }, operation);
        }
        let mut spec = JobSpec::parse(br#"{"program":""}"#).expect("the job should be valid");
        let mut options = spec.options();
        options.inputs = store.topics.files.sets.keys().next().copied();
        spec.set_options(&options);
        let mut first = DefinitionFile::default();
        first.jobs.insert("job".into(), Arc::new(JobDefinition::new(spec, json!({}))));
        let at = AppliedEntry { index: 2, at_ms: 1000 };
        for (number, part) in (1..).zip([first, DefinitionFile::default()]) {
            let upload =
                DefinitionChange::Upload { key: "k".into(), file: "f".into(), number, count: 2, part };
            store.change_definitions(at, upload);
            store.apply_file_operation(at, SWEEP);
            assert_eq!(store.topics.files.sets.len(), 1, "after part {number}");
        }
    }

    /// Applies each operation at its time, restores the catalog from a snapshot, and checks its number of chunks.
    #[track_caller]
    fn check(steps: &[(u64, FileOperation, usize)]) {
        let mut store = JobStore::default();
        for (index, (at_ms, operation, chunks)) in (1..).zip(steps.iter().cloned()) {
            store.apply_file_operation(AppliedEntry { index, at_ms }, operation);
            let parts = core::mem::take(&mut store.topics.files).parts();
            parts.into_iter().for_each(|part| store.topics.files.restore(part));
            assert_eq!(store.topics.files.chunks_after(0).count(), chunks, "after entry {index}");
        }
    }

    #[test]
    fn copies_counted_before_a_sweep_are_not_trusted() {
        check(&[(0, SWEEP, 0), (0, append(1, 0), 0), (0, append(1, 1), 1)]);
    }

    #[test]
    fn unused_set_expires_after_its_last_seal() {
        check(&[(0, append(1, 0), 1), (0, seal(1), 1), (90, seal(2), 1), (189, SWEEP, 1), (190, SWEEP, 0)]);
    }

    #[test]
    fn upload_keeps_a_chunk_of_an_expired_set_until_it_is_idle() {
        check(&[
            (0, append(1, 0), 1),
            (0, seal(1), 1),
            (0, append(2, 0), 1),
            (500, SWEEP, 1),
            (UPLOAD_IDLE_MS, SWEEP, 0),
        ]);
    }
}
