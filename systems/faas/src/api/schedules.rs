//! The routes under `/app/schedules`, and how the embedded store answers them. The rules are in `crate::schedules`.

use super::responses::refusal;
use super::routes::Endpoint;
use super::{Api, requests};
use crate::message::{Cx, Message, Requester, Response};
use crate::persistence::{AfterCommit, SCHEDULES_CORE, Store};
use crate::schedules::{Action, Command, Decision, NAME_MAX, Selection, no_room, to_json};
use serde::de::DeserializeOwned;
use web::{Method, Request};

pub(super) fn command(request: &Request<'_, Endpoint>) -> Result<Command, Response> {
    let named =
        |name: &str, action| Command { app: request.parameters.get("app").into(), name: name.into(), action };
    let one = |action| named(&request.parameters.get("name"), action);
    let command = match (request.to, request.head.method) {
        (Endpoint::Schedules, _) => {
            named("", Action::List { after: requests::integer(request, "after", 0)? })
        }
        (_, Method::Post) => parse(request)?,
        (_, Method::Put) => one(Action::Put(parse(request)?)),
        (_, Method::Patch) => one(Action::Patch(parse(request)?)),
        (_, Method::Delete) => one(Action::Delete),
        (_, _) => one(Action::Get),
    };
    let is_name = |name: &str| (1..=NAME_MAX).contains(&name.len());
    if !is_name(&command.app) || matches!(command.selection(), Selection::One(name) if !is_name(name)) {
        return Err(refusal(422, &format!("a name must have 1 to {NAME_MAX} bytes")));
    }
    Ok(command)
}

fn parse<T: DeserializeOwned>(request: &Request<'_, Endpoint>) -> Result<T, Response> {
    serde_json::from_slice(&request.body)
        .map_err(|error| refusal(422, &format!("the body is invalid: {error}")))
}

pub(super) fn on_request(
    api: &Api,
    request: &Request<'_, Endpoint>,
    store: &mut Store,
    cx: &mut impl Cx,
) -> Result<(), Response> {
    let (requester, command) = (Requester::new(request.id, cx), to_json(&command(request)?));
    if cx.core() == SCHEDULES_CORE {
        on_command(api, requester, &command, store, cx);
    } else {
        cx.send_to_core(SCHEDULES_CORE, Message::ScheduleCommand { requester, command });
    }
    Ok(())
}

/// Runs a command on the core that stores the schedules.
pub(crate) fn on_command(
    api: &Api,
    requester: Requester,
    command: &str,
    store: &mut Store,
    cx: &mut impl Cx,
) {
    let command: Command = serde_json::from_str(command).expect("a core has encoded the command");
    let rows = store.schedules.select(&command.app, command.selection());
    let Decision { write, mut response } = command.decide(&rows, cx.wall_time().millis());
    if let Some(write) = write {
        response = match api.check_writable(store) {
            Ok(()) if store.write_schedule(&command.app, &command.name, &write, cx) => response,
            Ok(()) => no_room(),
            Err(refusal) => refusal,
        };
    }
    store.log.after_all(AfterCommit::Respond(requester, response));
}
