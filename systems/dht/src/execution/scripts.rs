//! The state that the scripts of one core, or of one pool thread, share.

use crate::execution::script_host::{BUDGET, Environment};
use crate::execution::transaction::Admission;
use crate::stats::Stats;
use dht_data::acl::user::User;
use dht_data::commands::names::CommandNames;
use dht_data::config::Limits;
use dht_data::protocol::buffer::Buffer;

#[derive(Debug)]
pub(super) struct Scripts {
    pub(super) warn: Option<fn(&str)>,
    call_reply: Buffer,
}

impl Scripts {
    pub(super) fn new(warn: Option<fn(&str)>) -> Self {
        Self { warn, call_reply: Buffer::default() }
    }

    /// Returns the environment of a script that runs on a core, with all keys and a full budget.
    #[inline]
    pub(super) fn environment<'a>(
        &'a mut self,
        limits: &'a Limits,
        names: &'a CommandNames,
        stats: &'a mut Stats,
        admission: &'a Admission,
        user: Option<&'a User>,
    ) -> Environment<'a> {
        let Self { warn, ref mut call_reply } = *self;
        Environment {
            limits,
            names,
            stats,
            admission,
            user,
            scope: None,
            control: None,
            budget: BUDGET,
            warn,
            call_reply,
        }
    }
}
