//! The fast path for scripts on this core, and the core's record of which scripts use undeclared keys.

use super::Engine;
use crate::execution::script_host::{BUDGET, Environment};
use crate::execution::transaction::{Admission, Retry, UndeclaredKeys};
use dht_data::acl::user::User;
use dht_data::commands::request::Request;
use dht_data::commands::row::{ProgramName, READONLY};
use dht_data::keyspace::Keyspace;
use dht_data::protocol::buffer::Buffer;
use state::Slot;

#[derive(Debug, Default)]
pub(super) struct Scripts {
    pub(super) undeclared: UndeclaredKeys,
    pub(super) warn: Option<fn(&str)>,
    pub(super) call_reply: Buffer,
}

impl Engine {
    /// Whether [`execute_script`](Self::execute_script) can be used for a request whose declared keys are in `slots`.
    pub(crate) fn can_execute_script(&self, request: &Request<'_>, slots: &[Slot]) -> bool {
        // With several holders, a pipelined script needs a transaction, because only a transaction records the slots of its pipelined writes.
        self.can_execute_on(slots)
            && (self.cluster.arrangement().data_cores == 1
                || !(request.is_pipelined || self.scripts.undeclared.contains(request)))
    }

    /// Runs a script without a transaction, and appends its reply. The script can use any key that this core owns.
    ///
    /// Returns whether the reply must be [held](Self::hold) until the log is durable. If the script must be retried, its changes are rolled
    /// back and the reason is returned as the error.
    pub(crate) fn execute_script(
        &mut self,
        request: &Request<'_>,
        name: ProgramName,
        user: Option<&User>,
        into: &mut Buffer,
    ) -> Result<bool, Retry> {
        self.surveys.record(request);
        let admission = if request.command.has(READONLY) {
            Admission::default()
        } else {
            self.admit(Some(request.bytes()))
        };
        let is_own = |key: &[u8]| self.cluster.is_own(Slot::of(key));
        let mut environment = Environment {
            limits: &self.limits,
            names: &self.names,
            stats: &mut self.stats,
            admission: &admission,
            scope: (self.cluster.arrangement().data_cores > 1).then_some(&is_own),
            control: None,
            user,
            budget: BUDGET,
            warn: self.scripts.warn,
            call_reply: &mut self.scripts.call_reply,
        };
        let mut keyspace = Keyspace::new(&mut self.stores, &mut self.journal, self.now);
        keyspace.has_other_nodes = self.cluster.has_other_nodes();
        let start = into.end();
        keyspace.begin_undo();
        let result = environment.run_script(request, name, &mut keyspace, into);
        if let Ok(outcome) = &result {
            keyspace.commit();
            outcome.as_ref().err().inspect(|error| self.stats.failed(request.command, error));
        } else {
            keyspace.roll_back();
            into.truncate(start);
        }
        self.report_script_denials(self.shard.core);
        let must_wait = self.end_direct_execution();
        result.map(|_| must_wait)
    }
}
