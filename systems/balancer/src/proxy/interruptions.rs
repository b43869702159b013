//! Reports the requests that a stop has interrupted. Unlike other failures, they are never rate-limited, because each stop causes at most
//! a few reports from each core.

use crate::message::{Context, Message, Timeout};
use crate::problems::{Kind, Problem};
use machine::{CoreId, Parcel};

impl Timeout {
    pub(super) const fn effect(self) -> &'static str {
        match self {
            Self::Drain => "a request was interrupted because of --drain-timeout",
            Self::WebSocketDrain => "a request was interrupted because of --websocket-drain-timeout",
        }
    }

    /// Reports `count` requests of an application to core 0. A parcel makes the problem outlast the recovery of a replica.
    pub(super) fn report(self, app: &str, count: usize, can_send_parcels: bool, cx: &mut impl Context) {
        let effect = self.effect();
        let problem = Problem { count, ..Problem::new(app, Kind::Operation, effect, effect) };
        if can_send_parcels {
            cx.send_parcel(CoreId(0), Parcel::new(problem, size_of::<Problem>()));
        } else {
            let message = problem.report();
            let failure =
                Message::RequestFailed { app: app.into(), effect: effect.into(), message, file: None };
            cx.send_to_core(CoreId(0), failure);
        }
    }
}
