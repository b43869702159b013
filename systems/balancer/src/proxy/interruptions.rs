//! Reports the requests that a stop has interrupted. Unlike other failures, they are never rate-limited, because each stop causes at most
//! a few reports from each core.

use crate::message::Context;
use crate::problems::{Kind, Problem};
use machine::{CoreId, Parcel};

/// The timeout that has interrupted a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timeout {
    Drain,
    WebSocketDrain,
}

impl Timeout {
    pub(super) const fn effect(self) -> &'static str {
        match self {
            Self::Drain => "a request was interrupted because of --drain-timeout",
            Self::WebSocketDrain => "a request was interrupted because of --websocket-drain-timeout",
        }
    }

    /// Reports `count` requests of an application to core 0. The problem outlasts the recovery of a replica.
    pub(super) fn report(self, app: &str, count: usize, cx: &mut impl Context) {
        let effect = self.effect();
        let problem = Problem { count, ..Problem::new(app, Kind::Operation, effect, effect) };
        cx.send_parcel(CoreId(0), Parcel::new(problem, size_of::<Problem>()));
    }
}
