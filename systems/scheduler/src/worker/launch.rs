//! Starts the process of an attempt. This is the only place where a job's secrets are decrypted.

use super::Worker;
use super::attempt::Attempt;
use super::mask::Mask;
use crate::job::Job;
use crate::state_machine::JobStore;
use crate::workspace::Workspaces;
use core::time::Duration;
use machine::Context;
use machine::child_options::LEASE_GRACE;

impl Worker {
    /// Starts the job's latest attempt. Fails if a secret has been removed or cannot be decrypted.
    pub(super) fn launch(
        &mut self,
        job: &Job,
        store: &JobStore,
        workspaces: &Workspaces,
        cx: &mut impl Context,
    ) -> Result<Attempt, String> {
        let options = job.spec.options();
        let reveal = |name: &String| store.topics.secrets.reveal(self.cluster_key.as_ref(), name);
        let values = options.secrets.iter().map(reveal).collect::<Result<Vec<_>, _>>()?;
        let mask = Mask::new(values.iter().map(String::as_str));
        let mut command = job.spec.command(&job.id.to_string(), job.attempt, &self.work_dir);
        command.env.extend(
            options.secrets.iter().zip(values).map(|(name, value)| (name.as_str().into(), value.into())),
        );
        let lease_grace = self.lease.timeout.limit_grace(options.grace());
        command.env.push((LEASE_GRACE.into(), lease_grace.as_millis().to_string().into()));
        workspaces.adapt((job.id, job.attempt), &mut command)?;
        let process = cx.spawn(command);
        self.by_process.insert(process, (job.id, job.attempt));
        let timeout = Duration::from_millis(job.spec.timeout_ms);
        Ok(Attempt::new(Some(process), timeout, options.grace(), mask, cx.now())
            .keeping_output(options.keep_output))
    }
}
