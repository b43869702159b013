//! Continues or refuses the requests that need permission. `logins` decides about passwords, `forward_auth` about the responses of
//! authentication services, and `control_requests` about requests to the balancer itself.

use super::control_requests::Rejection;
use super::logins::{self, LoginOutcome, TRUST_PERIOD};
use super::plan::{Login, LoginCheck, Product, RequestKey};
use super::{Proxy, ReceivedRequest, forward_auth};
use crate::message::Context;
use crate::routes::ForwardAuth;
use crate::shortage::{OUT_OF_RESOURCES, Step};
use machine::shortage::{ReserveRequest, is_shortage};
use machine::{ConnId, DisconnectReason, Input, RuntimeRequests};
use std::io;
use std::sync::Arc;
use web::client::{ClientErrorKind, ClientRequest};
use wire::http::RequestHead;

impl Proxy {
    pub(super) fn check_login(&mut self, key: RequestKey, login: Login, cx: &mut impl Context) {
        let outcome = self.password_checks.check(key, login, &mut self.jobs, cx);
        self.continue_login(key, outcome, cx);
    }

    pub(super) fn on_login_checked(
        &mut self,
        key: RequestKey,
        check: LoginCheck,
        result: io::Result<Product>,
        cx: &mut impl Context,
    ) {
        let outcome = self.password_checks.finish(check, result, cx.now());
        self.continue_login(key, outcome, cx);
        while let Some((key, login)) = self.password_checks.next_waiting() {
            if self.client_of(key).is_some() {
                self.check_login(key, login, cx);
            }
        }
    }

    fn continue_login(&mut self, key: RequestKey, outcome: LoginOutcome, cx: &mut impl Context) {
        let Some(client) = self.client_of(key) else { return };
        let conn = key.conn;
        match outcome {
            LoginOutcome::Accepted(user) => {
                logins::set_user(client, &user);
                self.proceed(conn, cx);
            }
            LoginOutcome::Refused => {
                let app = client.app;
                let challenge = format!("Basic realm=\"{}\", charset=\"UTF-8\"", self.apps[app].name);
                let response = self.error_response(conn, 401, "A name and a password are required");
                self.send_own(conn, response.with_header("WWW-Authenticate", &challenge), cx);
            }
            LoginOutcome::Pending => self.begin_preparing(conn, cx),
            LoginOutcome::Overloaded => {
                self.send_retry_later(conn, 429, "Too many logins are being checked", TRUST_PERIOD, cx)
            }
            LoginOutcome::Failed(error) if is_shortage(&error) => {
                cx.runtime_requests().descriptor_reserve(ReserveRequest::Reclaim);
                self.send_error_response(conn, 503, OUT_OF_RESOURCES, cx);
            }
            LoginOutcome::Failed(error) => self.send_private_error(conn, 500, &error.to_string(), cx),
        }
    }

    pub(super) fn request_approval(
        &mut self,
        key: RequestKey,
        service: Arc<ForwardAuth>,
        request: ClientRequest,
        cx: &mut impl Context,
    ) {
        self.begin_preparing(key.conn, cx);
        self.approvals.send(request, (key, service), cx);
    }

    /// Continues the requests for which a service has responded or failed. A failure never admits a request.
    pub(crate) fn handle_approvals(&mut self, cx: &mut impl Context) {
        while let Some(((key, service), result)) = self.approvals.finished() {
            let Some(client) = self.client_of(key) else { continue };
            match result {
                Ok(response) if (200..300).contains(&response.status) => {
                    forward_auth::apply_approval(client, &service, &response);
                    self.proceed(key.conn, cx);
                }
                Ok(response) => self.send_own(key.conn, forward_auth::refusal(&response), cx),
                Err(error) if *error.kind() == ClientErrorKind::Connect(DisconnectReason::Exhausted) => {
                    self.starve(key.conn, Step::Plan, cx);
                }
                Err(error) => self.send_private_error(key.conn, 502, &format!("forward-auth: {error}"), cx),
            }
        }
    }

    pub(super) fn begin_own_request(&mut self, conn: ConnId, head: &RequestHead<'_>, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        let outcome = client.accept_own_head(conn, head, &mut self.admin_access, &self.config, cx);
        self.continue_own_request(conn, outcome, cx);
    }

    pub(super) fn receive_own_body(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        let outcome = client.store_own_body(input);
        self.continue_own_request(conn, outcome, cx);
    }

    /// Queues the request for its handler once the body is complete.
    fn continue_own_request(&mut self, conn: ConnId, outcome: Result<(), Rejection>, cx: &mut impl Context) {
        if let Err((status, message)) = outcome {
            return self.reject(conn, status, &message, cx);
        }
        self.set_deadline(conn, cx.now() + self.config.timeouts.body, cx);
        let complete = self.clients.get_mut(conn).and_then(|client| client.take_own_request(&self.config));
        self.received.extend(complete.map(|(request, body)| ReceivedRequest { conn, request, body }));
    }
}
