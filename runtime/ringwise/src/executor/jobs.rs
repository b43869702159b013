//! The closures that the executors of different cores send to each other.
//!
//! A shutdown must wait for the jobs that are on their way. It therefore sends a *probe* after them, which the receiver confirms. Parcels
//! stay in order, so a confirmed probe covers all earlier jobs.

use super::local_core::{Job, LocalCore};
use machine::{Context, CoreId, Parcel};

/// For back-pressure between cores, a closure counts as this many bytes. The true size of its data is unknown.
pub(crate) const JOB_BYTES: usize = 256;

#[derive(Default)]
pub(super) struct Jobs {
    /// Whether a job has been sent since the last probes.
    has_unprobed: bool,
    unconfirmed_probes: usize,
}

pub(super) enum JobParcel {
    Run(Job),
    Probe,
    Confirm,
}

impl Jobs {
    pub(super) fn send(&mut self, to: CoreId, job: Job, bytes: usize, cx: &mut impl Context) {
        self.has_unprobed = true;
        cx.send_parcel(to, Parcel::new(JobParcel::Run(job), bytes));
    }

    pub(super) fn receive(
        &mut self,
        core: &LocalCore,
        from: CoreId,
        parcel: JobParcel,
        cx: &mut impl Context,
    ) {
        match parcel {
            JobParcel::Run(job) => job(core),
            JobParcel::Probe => cx.send_parcel(from, Parcel::new(JobParcel::Confirm, JOB_BYTES)),
            JobParcel::Confirm => self.unconfirmed_probes -= 1,
        }
    }

    pub(super) fn has_unprobed(&self) -> bool {
        self.has_unprobed
    }

    pub(super) fn is_probing(&self) -> bool {
        self.unconfirmed_probes > 0
    }

    /// Sends a probe to each other core.
    pub(super) fn probe(&mut self, cx: &mut impl Context) {
        self.has_unprobed = false;
        let shard = cx.shard();
        for to in shard.all_cores().filter(|to| *to != shard.core) {
            self.unconfirmed_probes += 1;
            cx.send_parcel(to, Parcel::new(JobParcel::Probe, JOB_BYTES));
        }
    }
}
