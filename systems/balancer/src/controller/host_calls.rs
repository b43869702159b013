//! Runs the blocking file operations of the [`Host`] trait on the thread pool. They save an application's version history, and capture and
//! read the output of its replicas. Each call of a `Host` method is a *host call*.

use super::inspections::INSPECTION;
use super::{Controller, Process, log};
use crate::config::{History, Host, Output, OutputQuery};
use crate::control::{Requester, error_body};
use crate::message::Context;
use crate::replica_id::PoolId;
use machine::{Parcel, Ticket, Work};
use serde_json::json;
use std::collections::VecDeque;

/// Requests for an application's output are refused with status 503 while this many host calls are in progress.
const PENDING_MAX: usize = 256;

/// The result of a host call.
#[derive(Debug)]
pub(super) enum Outcome {
    /// The files of a process are ready.
    Prepared(Process, Preparation),
    /// A call without a result has ended. It was made for a process in this pool of replicas.
    Done(PoolId),
    Saved(Result<(), String>),
    Response(Requester, u16, String),
}

#[derive(Debug, Default)]
pub(super) struct Preparation {
    /// The FIFO for the output of the process.
    pub(super) fifo: Option<Box<str>>,
    /// The paths that the process must not see.
    pub(super) hidden: Vec<Box<str>>,
}

#[derive(Clone, Debug)]
pub(super) struct Save {
    pub(super) app: Box<str>,
    pub(super) history: History,
    /// The client whose operation, such as a deploy, waits for the save.
    pub(super) requester: Option<Requester>,
}

#[derive(Debug, Default)]
pub(super) struct HostCalls {
    pending: usize,
    /// The queued saves. They run one at a time and in order, so an older value never overwrites a newer one. Each
    /// operation or reload adds at most one entry for an application.
    saves: VecDeque<Save>,
}

impl HostCalls {
    pub(super) fn is_idle(&self) -> bool {
        self.pending == 0
    }

    pub(super) fn is_saving(&self) -> bool {
        !self.saves.is_empty()
    }
}

impl Controller {
    pub(super) fn call_host(
        &mut self,
        call: impl FnOnce(&dyn Host) -> Outcome + Send + 'static,
        cx: &mut impl Context,
    ) {
        let Some(host) = self.config.host.clone() else {
            return cx.fail("a balancer with applications needs `Config::host`");
        };
        self.host_calls.pending += 1;
        cx.run_blocking(Ticket(0), Work::new(move || Parcel::new(call(&*host), size_of::<Outcome>())));
    }

    pub(crate) fn on_work_done(&mut self, ticket: Ticket, result: Parcel, cx: &mut impl Context) {
        if ticket == INSPECTION {
            return self.on_inspected(result, cx);
        }
        self.host_calls.pending -= 1;
        match result.open().expect("only the controller starts blocking work") {
            Outcome::Prepared(process, prepared) => self.on_prepared(process, prepared, cx),
            Outcome::Done(id) => {
                self.pool_mut(id).expect("a pool stays open during its host calls").host_calls -= 1
            }
            Outcome::Saved(result) => {
                let save = self.host_calls.saves.pop_front().expect("a save was in progress");
                self.start_save(cx);
                match (save.requester, result) {
                    (Some(requester), result) => {
                        self.on_saved(&save.app, requester, result.map(|()| save.history), cx)
                    }
                    (None, Err(why)) => log(self.config.logs.warn, &save.app, &why),
                    (None, Ok(())) => {}
                }
            }
            Outcome::Response(requester, status, body) => requester.respond(status, body, cx),
        }
    }

    pub(super) fn save(&mut self, save: Save, cx: &mut impl Context) {
        self.host_calls.saves.push_back(save);
        if self.host_calls.saves.len() == 1 {
            self.start_save(cx);
        }
    }

    fn start_save(&mut self, cx: &mut impl Context) {
        if let Some(save) = self.host_calls.saves.front().cloned() {
            self.call_host(move |host| Outcome::Saved(host.save(&save.app, &save.history)), cx);
        }
    }

    /// Responds with an application's recent output.
    pub(crate) fn send_output(
        &mut self,
        app: &str,
        query: OutputQuery,
        requester: Requester,
        cx: &mut impl Context,
    ) {
        if self.host_calls.pending >= PENDING_MAX {
            return requester.respond(503, error_body("The balancer is busy: repeat the request"), cx);
        }
        let app = app.to_owned();
        self.call_host(
            move |host| Outcome::Response(requester, 200, format!("{}\n", json!(host.output(&app, &query)))),
            cx,
        );
    }

    /// Responds with status 422, the error `why`, and the lines of the replicas' output that `query` selects.
    pub(super) fn send_failure(
        &mut self,
        app: &str,
        why: &str,
        query: OutputQuery,
        requester: Requester,
        cx: &mut impl Context,
    ) {
        let app = app.to_owned();
        let message = format!("<Error> {why}");
        let respond = move |host: &dyn Host| {
            let Output { lines, .. } = host.output(&app, &query);
            let body = json!({ "message": message, "status": "failure", "lines": lines });
            Outcome::Response(requester, 422, format!("{body}\n"))
        };
        self.call_host(respond, cx);
    }
}
