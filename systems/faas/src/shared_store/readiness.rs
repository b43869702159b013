//! Finds out whether the store accepts work, for `GET /readyz`. A connection proves little, because a server can refuse writes at any time.
//! Each check therefore runs a *probe*, which writes as a submission would.

use super::session::{Ticket, Unavailable};
use super::{Event, SharedStore};
use crate::redis::Problem;

#[derive(Debug, Default)]
pub(super) struct Readiness {
    /// The probe in flight. Concurrent checks share it, so that clients without a token cannot flood the store.
    pub probe: Option<Ticket>,
    /// The error of the latest probe. A repeated error is logged once.
    error: Option<Problem>,
}

impl SharedStore {
    /// Begins a check, which ends with the next `Event::Readiness`.
    pub(crate) fn check_readiness(&mut self) {
        let connection = if self.redis().is_connected() { self.check() } else { Err(self.session.outage()) };
        if let Err(Unavailable(problem)) = connection {
            self.events.push_back(Event::Readiness(Err(problem.condition.public_reason())));
        } else if self.redis().check_eviction().is_err() {
            self.events.push_back(Event::Readiness(Err("the store may evict tasks")));
        } else if self.readiness.probe.is_none() {
            self.readiness.probe = Some(self.session.probe());
        }
    }

    pub(super) fn on_probed(&mut self, error: Option<Unavailable>) {
        let error = error.map(|Unavailable(error)| error);
        // The connection logs its own failures.
        if let Some(error) =
            error.as_ref().filter(|_| error != self.readiness.error && self.redis().is_connected())
        {
            (self.config.log_warning)(&error.sentence);
        }
        // An exchange uses more commands than the probe, so it may fail alone. It is retried until it succeeds.
        let problem = error.as_ref().or(self.error.as_ref());
        self.events.push_back(Event::Readiness(
            problem.map_or(Ok(()), |problem| Err(problem.condition.public_reason())),
        ));
        self.readiness = Readiness { probe: None, error };
    }
}
