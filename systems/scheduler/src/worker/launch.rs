//! Starts the process of an attempt. This is the only place where a job's secrets are decrypted.

use super::Worker;
use super::attempt::Attempt;
use super::cron::Proxy;
use super::mask::Mask;
use crate::config::Account;
use crate::job::{Job, Restriction, TIMEOUT_MAX};
use crate::state_machine::JobStore;
use crate::workspace::Workspaces;
use core::time::Duration;
use machine::{ChildLease, Command, Context, RunAs};

/// A proxy needs time to pass SIGTERM on before it is killed.
const PROXY_GRACE_MIN: Duration = Duration::from_secs(2);

impl Worker {
    /// Starts the job's latest attempt. Fails if a secret has been removed or cannot be decrypted, or if the job's user is not allowed.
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
        let tolerated = store.timeout_of(job).max(self.lease.timeout);
        command.lease = Some(ChildLease {
            extension: tolerated.get() - self.lease.timeout.get(),
            grace: tolerated.limit_grace(options.grace()),
        });
        if let Some(user) = &options.user {
            if self.allowed_users.as_ref().is_some_and(|allowed| !allowed.contains(user)) {
                return Err(format!(
                    "this node does not run jobs as {user}; start it with --job-user {user}"
                ));
            }
            command.user = Some(RunAs { name: user.as_str().into(), output: None });
        }
        let is_private = job.spec.has(Restriction::PrivateDirectory)
            || job.spec.is_element()
            || Workspaces::has_files(job, store);
        if let Some(account) = self.account.as_ref().filter(|_| !is_private) {
            start_at_home(account, &mut command);
            // An imported job gets the rest from its proxy.
            if !job.spec.is_imported() {
                use_account(account, &mut command);
            }
        }
        let leaves_processes = command.sandbox.leaves_descendants;
        workspaces.adapt((job.id, job.attempt), &mut command)?;
        let cron = self.cron.as_ref().filter(|_| store.has_level(2));
        let request = cron.and_then(|cron| cron.adapt(&job.spec, cron.console(job, store), &mut command));
        let process = cx.spawn(command);
        self.by_process.insert(process, (job.id, job.attempt));
        let timeout = job
            .spec
            .time_limit()
            .filter(|limit| *limit < TIMEOUT_MAX || request.is_none())
            .unwrap_or(Duration::MAX);
        let grace = if request.is_some() { options.grace().max(PROXY_GRACE_MIN) } else { options.grace() };
        let mut attempt = Attempt::new(Some(process), timeout, grace, mask, cx.now());
        attempt.leaves_processes = leaves_processes;
        attempt.proxy = request.as_ref().map(Proxy::new);
        if store.has_level(2) && job.spec.is_imported() && !attempt.outlives_node() {
            self.confined.insert((job.id, job.attempt));
        }
        Ok(attempt.keeping_output(options.keep_output.then_some(self.kept_output_max)))
    }
}

/// Makes a command start in the home directory, unless it has a working directory.
fn start_at_home(account: &Account, command: &mut Command) {
    let has_own_home = command.user.is_some() || command.variable("HOME").is_some();
    let directory = if has_own_home { "~" } else { &account.directory };
    command.sandbox.working_directory.get_or_insert_with(|| directory.into());
}

/// Gives a command the variables that cron would set and the machine's temporary directory, and lets it leave processes behind.
fn use_account(account: &Account, command: &mut Command) {
    command.sandbox.leaves_descendants = true;
    for (name, value) in &account.variables {
        let (name, value) = (name.as_str(), value.as_str());
        let is_of_user = command.user.is_some() && matches!(name, "LOGNAME" | "USER");
        if command.variable(name).is_none() && !is_of_user {
            command.env.push((name.into(), value.into()));
        }
    }
}
