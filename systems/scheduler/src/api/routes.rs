//! The JSON routes of *topics*, which are features such as schedules, secrets and files. A topic lists its routes in a
//! table, and handles each with a plain function.
//!
//! A handler runs once this node has applied everything that was committed before the request, so its reads are linearizable. The handler
//! either replies directly or proposes operations to the Raft group. In the second case, the client gets the reply of the last operation.

use super::permissions::Permissions;
use super::{Api, Endpoint, TABLES, parameters};
use crate::node::Node;
use crate::state_machine::{Operation, Reply};
use core::str::FromStr;
use machine::{Context, Now, Parcel};
use serde_json::Value;
use std::vec::IntoIter;
use web::{BodyRule, Method, Query, Request, RequestId, Route};

/// The default limit on the size of a request's body, in bytes.
const BODY_MAX: usize = 64 << 10;

type Handler = fn(&Call, &mut Node) -> Result<Answer, Reply>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct TopicRoute {
    method: Method<'static>,
    path: &'static str,
    handler: Handler,
    pub(super) query: &'static [&'static str],
    body_max: usize,
    is_local: bool,
    is_for_readers: bool,
    needs_unlimited_token: bool,
}

impl PartialEq for TopicRoute {
    fn eq(&self, other: &Self) -> bool {
        (self.method, self.path) == (other.method, other.path)
    }
}

impl Eq for TopicRoute {}

impl TopicRoute {
    pub(super) const fn new(method: Method<'static>, path: &'static str, handler: Handler) -> Self {
        Self {
            method,
            path,
            handler,
            query: &[],
            body_max: BODY_MAX,
            is_local: false,
            is_for_readers: false,
            needs_unlimited_token: false,
        }
    }

    /// Creates a route for which a read-only token is enough.
    pub(super) const fn get(path: &'static str, handler: Handler) -> Self {
        Self { is_for_readers: true, ..Self::new(Method::Get, path, handler) }
    }

    pub(super) const fn post(path: &'static str, handler: Handler) -> Self {
        Self::new(Method::Post, path, handler)
    }

    /// Lists the query parameters. A request with any other parameter is refused.
    pub(super) const fn query(self, query: &'static [&'static str]) -> Self {
        Self { query, ..self }
    }

    pub(super) const fn body_max(self, body_max: usize) -> Self {
        Self { body_max, ..self }
    }

    /// Refuses tokens that are limited to some secrets.
    pub(super) const fn unlimited(self) -> Self {
        Self { needs_unlimited_token: true, ..self }
    }

    /// Makes the handler run immediately, without waiting for this node to catch up. The state that the handler reads may be out of date.
    pub(super) const fn local(self) -> Self {
        Self { is_local: true, ..self }
    }
}

pub(super) fn all() -> impl Iterator<Item = Route<Endpoint>> {
    TABLES.iter().copied().flatten().map(|each| {
        let route = Route::new(each.method, each.path, Endpoint::Topic(each));
        if each.method == Method::Get {
            route.read_only().for_readers(each.is_for_readers)
        } else {
            route.body(BodyRule::Whole(each.body_max))
        }
    })
}

/// A request, as its handler receives it.
#[derive(Clone)]
pub(crate) struct Call {
    parameters: Vec<(&'static str, String)>,
    query: String,
    pub(crate) body: Vec<u8>,
    /// The value of the `Idempotency-Key` header.
    pub(crate) key: Option<String>,
    /// The time at which the handler runs.
    pub(crate) now: Now,
    pub(super) permissions: Permissions,
}

impl Call {
    /// Returns a parameter of the path, or an empty string if the route has none with that name.
    pub(crate) fn parameter(&self, name: &str) -> &str {
        self.parameters.iter().find(|(known, _)| *known == name).map_or("", |(_, value)| value)
    }

    /// Returns a copy with further query parameters.
    pub(super) fn with_query(&self, more: &str) -> Self {
        Self { query: format!("{more}&{}", self.query), ..self.clone() }
    }

    pub(crate) fn query(&self) -> Query<'_> {
        Query::new(&self.query)
    }

    /// Parses a numeric parameter of the query.
    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, Reply> {
        self.query().parse(name).map_err(|wrong| Reply::error(400, format!("{name}={wrong} is not a number")))
    }
}

pub(crate) enum Answer {
    Reply(Reply),
    /// Proposes the operations one at a time, and stops at the first failure. The client gets the last reply.
    Propose(Vec<Operation>),
    /// Like `Propose`, but the client gets this reply if all operations succeed.
    ProposeThenReply(Vec<Operation>, Reply),
    /// Computes the answer on the thread pool, so that a large request does not delay heartbeats.
    Compute(Box<dyn FnOnce() -> Result<Answer, Reply> + Send>),
}

impl Answer {
    pub(crate) fn compute(work: impl FnOnce() -> Result<Self, Reply> + Send + 'static) -> Self {
        Self::Compute(Box::new(work))
    }

    pub(crate) fn ok(body: Value) -> Self {
        Self::Reply(Reply::ok(body))
    }
}

/// A request that is waiting for the Raft group. The node's request timeout bounds each wait.
pub(super) enum PendingCall {
    Reading(Handler, Call),
    /// An operation has been proposed. The fields are the operations that remain to be proposed, and an optional reply
    /// that the client gets instead of the last operation's reply.
    Proposing(IntoIter<Operation>, Option<Reply>),
}

impl Api {
    pub(super) fn on_topic_request(
        &mut self,
        route: &TopicRoute,
        request: &Request<'_, Endpoint>,
        node: &mut Node,
        cx: &mut impl Context,
    ) {
        let key = match parameters::idempotency_key(request) {
            Ok(key) => key,
            Err(why) => return self.server.refuse(request.id, 400, &why, cx),
        };
        let permissions = Permissions::of(&request.head, node);
        if let (true, Err(reply)) = (route.needs_unlimited_token, permissions.check_unlimited()) {
            return self.send_reply(request.id, &reply, cx);
        }
        let call = Call {
            permissions,
            parameters: request.parameters.iter().map(|(name, value)| (name, value.into_owned())).collect(),
            query: request.head.query().unwrap_or_default().to_owned(),
            body: request.body.to_vec(),
            key,
            now: cx.clocks(),
        };
        self.calls.insert(request.id, PendingCall::Reading(route.handler, call));
        if route.is_local {
            self.run_handler(request.id, node, cx);
        } else {
            node.request_barrier(cx.now(), request.id);
        }
    }

    pub(super) fn run_handler(&mut self, request: RequestId, node: &mut Node, cx: &mut impl Context) {
        let Some(PendingCall::Reading(handler, call)) = self.calls.remove(&request) else { return };
        let answer = handler(&Call { now: cx.clocks(), ..call }, node);
        self.on_answer(request, answer, node, cx);
    }

    pub(crate) fn on_computed(&mut self, result: Parcel, node: &mut Node, cx: &mut impl Context) {
        let (request, answer) = match self.computations.on_work_done(result) {
            (request, _) if node.is_stopped => (request, Err(Reply::error(418, super::STOPPED))),
            (request, Ok(answer)) => (request, answer),
            (request, Err(error)) => (request, Err(Reply::error(503, error.to_string()))),
        };
        self.on_answer(request, answer, node, cx);
    }

    fn on_answer(
        &mut self,
        request: RequestId,
        answer: Result<Answer, Reply>,
        node: &mut Node,
        cx: &mut impl Context,
    ) {
        let (operations, reply) = match answer {
            Ok(Answer::Compute(work)) => return self.computations.run(request, work, cx),
            Ok(Answer::Reply(reply)) | Err(reply) => return self.send_reply(request, &reply, cx),
            Ok(Answer::Propose(operations)) => (operations, None),
            Ok(Answer::ProposeThenReply(operations, reply)) => (operations, Some(reply)),
        };
        self.calls.insert(request, PendingCall::Proposing(operations.into_iter(), reply));
        self.on_reply(request, &Reply::ok(Value::Null), node, cx);
    }

    /// Proposes a request's next operation, or responds if there is none.
    pub(super) fn on_reply(
        &mut self,
        request: RequestId,
        reply: &Reply,
        node: &mut Node,
        cx: &mut impl Context,
    ) {
        if !reply.is_error()
            && let Some(PendingCall::Proposing(rest, last_reply)) = self.calls.get_mut(&request)
        {
            if let Some(next) = rest.next() {
                return node.request_operation(cx.now(), request, &next);
            }
            if let Some(reply) = last_reply.take() {
                return self.send_reply(request, &reply, cx);
            }
        }
        self.send_reply(request, reply, cx);
    }

    pub(super) fn send_reply(&mut self, request: RequestId, reply: &Reply, cx: &mut impl Context) {
        self.calls.remove(&request);
        self.downloads.forget(request);
        match reply.is_error() && !reply.has_cause() {
            true => self.server.refuse(request, reply.status, reply.sentence(), cx),
            false => self.server.respond_json(request, reply.status, &reply.body, cx),
        }
    }
}
