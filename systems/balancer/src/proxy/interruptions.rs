//! Reports the requests that a stop has interrupted. Unlike other failures, they are never rate-limited, because each stop causes at most
//! a few reports from each core.

use crate::message::{Context, Message};
use crate::problems::{Kind, Problem};
use machine::{CoreId, Parcel};

/// The timeout that has expired.
#[derive(Clone, Copy, Debug)]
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

    /// Reports `count` requests of an application to core 0. A parcel makes the problem outlast the recovery of a replica.
    pub(super) fn report(self, app: &str, count: usize, can_send_parcels: bool, cx: &mut impl Context) {
        let effect = self.effect();
        let message = if count == 1 { effect.to_owned() } else { format!("{effect} ({count} in all)") };
        if can_send_parcels {
            let problem = Problem::new(app, Kind::Operation, effect, message);
            cx.send_parcel(CoreId(0), Parcel::new(problem, size_of::<Problem>()));
        } else {
            let failure =
                Message::RequestFailed { app: app.into(), effect: effect.into(), message, file: None };
            cx.send_to_core(CoreId(0), failure);
        }
    }
}
