//! `GET /output/{id}`: the printed output of a task, while it runs and afterwards. The core that owns the task answers.

use super::routes::Endpoint;
use super::{Api, requests, responses};
use crate::config::{ApiCompatibility, Config};
use crate::dispatch::Dispatcher;
use crate::live_output::{self, OutputWindow};
use crate::message::{Cx, OutputQuery, Requester, Response};
use crate::tasks::TaskState;
use crate::uuid::Uuid;
use core::time::Duration;
use machine::Instant;
use web::Request;

/// Builds the response. The returned flag is true if the response has new output or the task has ended.
pub(super) fn response(
    compatibility: &ApiCompatibility,
    query: OutputQuery,
    state: TaskState<'_>,
    attempt: u32,
    window: Option<&OutputWindow>,
) -> (Response, bool) {
    let stored = if let TaskState::Ended(result) = state { Some(&*result.output.output) } else { None };
    let offset = if query.attempt == 0 || query.attempt == u64::from(attempt) { query.offset } else { 0 };
    let window = window.filter(|window| window.attempt == attempt);
    let (output, offset) = live_output::read(offset, window, stored.unwrap_or(""));
    let has_news = stored.is_some() || !output.is_empty();
    let status = responses::status_word(compatibility, state);
    let body =
        serde_json::json!({ "status": status, "attempt": attempt, "output": output, "offset": offset });
    (Response { status: 200, body: body.to_string().into_bytes() }, has_news)
}

pub(super) fn query(request: &Request<'_, Endpoint>, config: &Config) -> Result<OutputQuery, Response> {
    Ok(OutputQuery {
        offset: requests::integer(request, "offset", 0)?,
        attempt: requests::integer(request, "attempt", 0)?,
        wait_ms: requests::wait_ms(request, config)?,
    })
}

impl Api {
    /// Responds with a task's output, or lets the client wait for more.
    pub(super) fn respond_output(
        &mut self,
        id: Uuid,
        (requester, query): (Requester, OutputQuery),
        dispatcher: &Dispatcher,
        cx: &mut impl Cx,
    ) {
        let compatibility = &self.config.compatibility;
        let (response, has_news) = match dispatcher.store.tasks.find(id) {
            Some((task, state)) => {
                response(compatibility, query, state, task.attempts, dispatcher.store.output.get(id))
            }
            None => (responses::unknown_task(compatibility, id), true),
        };
        if has_news || query.wait_ms == 0 || self.answer_by.is_some() {
            self.respond(requester, response, cx);
        } else {
            let until = cx.now() + Duration::from_millis(query.wait_ms);
            self.followers.add(id, (requester, OutputQuery { wait_ms: 0, ..query }), until);
        }
    }

    /// Responds to each waiting client whose task has new output or has ended, or whose wait has timed out. Returns when to call this
    /// again.
    pub(crate) fn poll_followers(
        &mut self,
        dispatcher: &mut Dispatcher,
        cx: &mut impl Cx,
    ) -> Option<Instant> {
        for id in dispatcher.store.output.changed.drain(..) {
            self.followers.expire(id, cx.now());
        }
        if self.answer_by.is_some() {
            self.followers.wait_at_most(cx.now(), cx.now(), |_| false);
        }
        while let Some((id, follower)) = self.followers.take_due(cx.now()) {
            self.respond_output(id, follower, dispatcher, cx);
        }
        self.followers.next_due()
    }
}
