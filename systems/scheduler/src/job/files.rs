//! The output files that a job declares.

use super::JobOptions;
use crate::file_set::{is_within, relative_path};
use std::path::{Path, PathBuf};

/// The names of the output files in which a job with `keep_output` stores its standard output and standard error.
pub(crate) const LOG_NAMES: [&str; 2] = ["stdout", "stderr"];

/// The maximum number of declared outputs. A directory counts as one.
const OUTPUTS_MAX: usize = 256;

impl JobOptions {
    pub(super) fn validate_outputs(&self) -> Result<(), String> {
        if self.outputs.len() > OUTPUTS_MAX {
            return Err(format!("a job may have at most {OUTPUTS_MAX} outputs: declare a directory instead"));
        }
        for output in &self.outputs {
            let Some(path) = relative_path(Path::new(output)).filter(|path| path.file_name().is_some())
            else {
                return Err(format!(
                    "the output {output:?} must name a file or directory inside the job's directory, without .."
                ));
            };
            if self.keep_output && is_within(&path, &LOG_NAMES.map(PathBuf::from)) {
                return Err(format!("the output {output:?} has a name that keep_output uses"));
            }
        }
        Ok(())
    }

    /// Returns the normalized outputs, without those that lie inside another output.
    pub(crate) fn output_paths(&self) -> Vec<PathBuf> {
        let mut paths: Vec<_> =
            self.outputs.iter().filter_map(|output| relative_path(Path::new(output))).collect();
        paths.sort();
        paths.dedup_by(|inner, outer| inner.starts_with(outer));
        paths
    }
}
