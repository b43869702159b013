//! Decides which file sets are unpacked into a job's directory, and where.

use crate::file_set::{Digest, OnClash};
use crate::job::{Job, JobOptions, JobState};
use crate::state_machine::JobStore;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Source {
    pub(super) set: Digest,
    /// The paths to take from the set.
    pub(super) selection: Arc<[PathBuf]>,
    /// The subdirectory that receives the files.
    pub(super) prefix: PathBuf,
    pub(super) on_clash: OnClash,
    /// How error messages refer to these files, for example "its inputs".
    pub(super) title: Arc<str>,
}

/// Returns the file sets to unpack for a job, in order. First come the declared outputs of each direct prerequisite that has
/// succeeded, and then the job's own inputs.
pub(super) fn of(job: &Job, options: &JobOptions, store: &JobStore) -> VecDeque<Source> {
    let mut sources = VecDeque::new();
    for earlier in store.array_or_self(job).prerequisites().filter_map(|each| store.job(each.id)) {
        let selection: Arc<[PathBuf]> = earlier.spec.options().output_paths().into();
        if selection.is_empty() {
            continue;
        }
        let title: Arc<str> = format!("the outputs of {}", earlier.title()).into();
        let directory = array_directory(earlier);
        for producer in
            store.elements(earlier.id).chain([earlier]).filter(|each| each.state == JobState::Finished)
        {
            sources.extend(
                store.topics.files.outputs(producer).map(|outputs| Source {
                    set: outputs.set,
                    selection: selection.clone(),
                    prefix: producer
                        .element()
                        .map(|(_, index)| directory.join(index.to_string()))
                        .unwrap_or_default(),
                    on_clash: OnClash::Fail,
                    title: title.clone(),
                }),
            );
        }
    }
    sources.extend(options.inputs.map(|set| Source {
        set,
        selection: [PathBuf::new()].into(),
        prefix: PathBuf::new(),
        on_clash: OnClash::Skip,
        title: "its inputs".into(),
    }));
    sources
}

/// Returns the subdirectory for the outputs of an array's elements. It has the array's name, or the array's ID if the name is not
/// a valid file name.
fn array_directory(array: &Job) -> PathBuf {
    let name = array
        .spec
        .option("name")
        .filter(|name| Path::new(name).file_name().is_some_and(|file| file == *name));
    name.map_or_else(|| array.id.to_string().into(), PathBuf::from)
}
