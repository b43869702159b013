//! Runs a command about schedules on the shared store: it reads the rows, decides, and writes unless another request has come between.

use super::{Pending, Step};
use crate::api::responses::refusal;
use crate::message::Response;
use crate::schedules::{Command, Decision, no_room};
use crate::shared_store::{Operation, Reply};

/// A command is decided at most this many times. Each conflict means that another request has succeeded.
const ROUNDS_MAX: u32 = 32;

#[derive(Debug)]
pub(super) struct Transaction {
    command: Command,
    round: u32,
    /// While the write is in flight, the response to send if it succeeds.
    response: Option<Response>,
}

impl Transaction {
    pub(super) fn begin(command: Command, round: u32) -> Step {
        let read = Operation::read_schedules(&command.app, command.selection());
        Step::Run(read, Pending::Schedule(Self { command, round, response: None }))
    }

    pub(super) fn on_reply(self, mut reply: Reply, now_ms: u64) -> Step {
        let Self { command, round, response } = self;
        let Some(response) = response else {
            let Decision { write, response } = command.decide(&reply.schedule_rows(), now_ms);
            let Some(write) = write else { return response.into() };
            let write = Operation::write_schedule(&command.app, &command.name, &write);
            return Step::Run(write, Pending::Schedule(Self { command, round, response: Some(response) }));
        };
        match &*reply.text() {
            "ok" => response.into(),
            "full" => no_room().into(),
            _ if round + 1 < ROUNDS_MAX => Self::begin(command, round + 1),
            _ => refusal(503, "too many requests are changing this schedule; try again").into(),
        }
    }
}
