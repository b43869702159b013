//! Stores the output of attempts that did not produce the job's result, because the job was retried or cancelled.
//!
//! The output is stored in `Job::late`, which otherwise holds results that arrived after their attempts were abandoned. To mark an entry
//! that holds only output, `JobResult::why` is set to a value that no real result has. This keeps the stored format of jobs compatible
//! across releases.

use super::{Job, JobResult, LateResult};

/// Each job keeps the output of at most this many earlier attempts. The oldest output is dropped first.
const OUTPUTS_MAX: usize = 4;

const OUTPUT_ONLY: &str = "=output";

impl LateResult {
    fn is_output_only(&self) -> bool {
        self.result.why.as_deref() == Some(OUTPUT_ONLY)
    }
}

impl Job {
    pub(crate) fn store_output(&mut self, (attempt, worker): (u32, u16), result: &JobResult) {
        if self.late.iter().filter(|each| each.is_output_only()).count() >= OUTPUTS_MAX
            && let Some(oldest) = self.late.iter().position(LateResult::is_output_only)
        {
            self.late.remove(oldest);
        }
        let result = JobResult { why: Some(OUTPUT_ONLY.into()), ..result.clone() };
        self.late.push(LateResult { attempt, worker, result });
    }

    /// Returns the total bytes of output from earlier attempts.
    pub(crate) fn earlier_output_bytes(&self) -> usize {
        self.late.iter().filter(|each| each.is_output_only()).map(|each| each.result.text_bytes()).sum()
    }

    pub(crate) fn drop_earlier_output(&mut self) {
        self.late.retain(|each| !each.is_output_only());
    }

    /// Returns the result that holds an attempt's output, if the attempt has ended and its output is stored.
    pub(crate) fn output_of(&self, attempt: u32) -> Option<&JobResult> {
        let earlier = || self.late.iter().find(|each| each.attempt == attempt).map(|each| &each.result);
        self.result.as_ref().filter(|_| attempt == self.attempt).or_else(earlier)
    }

    /// Returns the results that arrived after their attempts were abandoned.
    pub(crate) fn late_results(&self) -> impl Iterator<Item = &LateResult> {
        self.late.iter().filter(|each| !each.is_output_only())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::{JobId, JobSpec, JobState};
    use crate::state_machine::{CANCELLED, Change, Entry, JobStore, Origin};

    #[test]
    fn output_of_recent_failed_or_cancelled_attempts_is_kept_but_not_counted_as_late() {
        let mut spec = JobSpec::parse(br#"{"program":""}"#).expect("the job should be valid");
        spec.env.push(("=retries".into(), "9".into()));
        let id = JobId::from_key("key");
        let mut changes = vec![Change::Submitted { key: "key".into(), spec }];
        for attempt in 1..=6 {
            changes.push(Change::Assigned { id, attempt, worker: 2, boot_id: 1, why: String::new() });
            let mut result = JobResult { exit: 1, stdout: attempt.to_string(), ..JobResult::default() };
            if attempt == 6 {
                changes.push(Change::Cancelled { id });
                result.why = Some(CANCELLED.into());
            }
            let ended = Change::Ended { id, attempt, worker: 2, result };
            changes.extend([ended.clone(), ended]);
        }
        let mut store = JobStore::default();
        for (index, change) in (1..).zip(changes) {
            let origin = Origin { node: 1, boot_id: 1, number: index };
            store.apply(index, &Entry { origin, at_ms: 1, change });
        }
        let job = store.job(id).expect("the job should exist");
        let printed = |attempt| job.output_of(attempt).map_or("-", |result| &result.stdout);
        assert_eq!((1..=7).map(printed).collect::<String>(), "--3456-");
        assert_eq!((job.state, &job.result), (JobState::Cancelled, &None));
        assert_eq!((job.late_results().count(), store.late()), (0, 0));
    }
}
