//! The closures that the executors of different cores send to each other.
//!
//! A shutdown must wait for the jobs that are on their way, so their receivers confirm them. At other times, a confirmation would only
//! wake the sender in vain. Parcels stay in order, so one confirmed job at the start of the shutdown covers all earlier ones.

use super::local_core::{Job, LocalCore};
use machine::{Context, CoreId, Parcel};

/// For back-pressure between cores, a closure counts as this many bytes. The true size of its data is unknown.
pub(crate) const JOB_BYTES: usize = 256;

#[derive(Default)]
pub(super) struct Jobs {
    has_sent: bool,
    unconfirmed: usize,
}

pub(super) enum JobParcel {
    Run { job: Job, needs_confirmation: bool },
    Confirm,
}

impl Jobs {
    pub(super) fn send(
        &mut self,
        from: &LocalCore,
        to: CoreId,
        job: Job,
        bytes: usize,
        cx: &mut impl Context,
    ) {
        let needs_confirmation = from.is_shutting_down();
        self.has_sent = true;
        self.unconfirmed += usize::from(needs_confirmation);
        cx.send_parcel(to, Parcel::new(JobParcel::Run { job, needs_confirmation }, bytes));
    }

    pub(super) fn receive(
        &mut self,
        core: &LocalCore,
        from: CoreId,
        parcel: JobParcel,
        cx: &mut impl Context,
    ) {
        match parcel {
            JobParcel::Run { job, needs_confirmation } => {
                job(core);
                if needs_confirmation {
                    cx.send_parcel(from, Parcel::new(JobParcel::Confirm, JOB_BYTES));
                }
            }
            JobParcel::Confirm => self.unconfirmed -= 1,
        }
    }

    pub(super) fn on_shutdown(&mut self, core: &LocalCore, cx: &mut impl Context) {
        if self.has_sent {
            for to in core.shard.all_cores().filter(|to| *to != core.shard.core) {
                self.send(core, to, Box::new(|_| {}), JOB_BYTES, cx);
            }
        }
    }

    /// Returns whether all jobs have arrived. It is meaningful only during a shutdown.
    pub(super) fn have_arrived(&self) -> bool {
        self.unconfirmed == 0
    }
}
