//! Turns guards into steps of a [`Plan`]: first those of the request's path, and later those of the file or script that answers.

use super::applications::{App, BAD_PATH};
use super::forward_auth;
use super::forwarded::ClientAddress;
use super::plan::{FileRequest, Login, Plan};
use super::visitor::Visitor;
use crate::config::response_limits;
use crate::routes::passwords::Credentials;
use crate::routes::{Guard, is_script, split_script};
use crate::selection::{Answer, check_for_services};
use web::encoding::Encodings;
use web::files::OpenFile;
use wire::Outcome;
use wire::http::{HEAD_CEILING, Limits, RequestHead, RequestReader};

const UNKNOWN_VISITOR: &str =
    "Access is denied, because the proxy has not reported the visitor's address; see client-ip-from";

impl Plan {
    /// Adds guards to the request. Returns the status and the message if one refuses it at once.
    pub(super) fn require(
        &mut self,
        guards: Vec<Guard>,
        head: &RequestHead<'_>,
        client: &ClientAddress,
        app: &App,
    ) -> Result<(), (u16, &'static str)> {
        let traffic = &app.config.traffic;
        let visitor = || Visitor::of(client, &head.fields, traffic);
        let mut is_admitted = true;
        // After an internal redirect, only a replica needs the identity from a second check.
        let passed = self.redirect.as_ref().map_or(&[][..], |redirect| &redirect.passed);
        let is_repeated =
            |guard: &Guard| self.config.handling.may_forward() && !matches!(guard, Guard::RateLimit(_));
        for guard in guards.iter().filter(|guard| !passed.contains(guard) || is_repeated(guard)) {
            match guard {
                Guard::Internal if self.redirect.is_none() => return Err((404, "Not found")),
                Guard::Internal => {}
                Guard::Allow(list) => is_admitted &= visitor().is_in(list),
                Guard::Deny(list) => is_admitted &= visitor().is_outside(list),
                Guard::Passwords(file) => {
                    let credentials = head.fields.get("authorization").and_then(Credentials::parse);
                    self.logins.push(Login { file: file.clone(), credentials });
                }
                Guard::Service(service) => {
                    let request = forward_auth::request(service, head, &self.selection.path, client, traffic);
                    self.approvals.push((service.clone(), request));
                }
                Guard::RateLimit(route) => {
                    let config = self.routes.config(*route);
                    let scope = &config.handling.rate_limit_scope;
                    // `site_rules` applies the limit of the route that handles the client's own request.
                    let counted = self
                        .redirect
                        .as_ref()
                        .map_or(&self.config.handling.rate_limit_scope, |redirect| &redirect.first_scope);
                    if scope != counted
                        && let visitor = visitor()
                        && let Some((limit, ip)) = config.rules.rate_limit.zip(visitor.nearest_ip)
                        && !visitor.is_in(&config.rules.rate_limit_exempt)
                    {
                        self.buckets.push(limit.bucket(scope.as_ref().unwrap_or(&app.name), ip));
                    }
                }
            }
        }
        self.selection.guards.extend(guards);
        if is_admitted {
            Ok(())
        } else {
            Err((403, if visitor().is_known() { "Access is denied" } else { UNKNOWN_VISITOR }))
        }
    }
}

/// The effect of the rules for the file that answers.
pub(super) enum Verdict {
    /// The plan has the file's guards as further steps.
    Proceed,
    /// The precompressed copy has guards that its original lacks.
    SkipCopy,
    Redirect(String),
    Refuse(u16, &'static str),
}

/// Parses a head that has been accepted before, or that the proxy has written.
pub(super) fn parse_head(text: &[u8]) -> Option<RequestHead<'_>> {
    let limits = Limits { target_max: HEAD_CEILING, ..response_limits() };
    let Outcome::Done { value, .. } = RequestReader::new(limits).next(text) else { return None };
    Some(value)
}

impl Plan {
    /// Applies the rules for the file that a lookup has found.
    pub(super) fn guard_file(
        &mut self,
        request: FileRequest,
        file: OpenFile,
        client: &ClientAddress,
        app: &App,
    ) -> Verdict {
        let answer = Answer {
            path: &file.path,
            link_target: file.link_target.as_deref(),
            outside: file.outside.as_deref(),
            is_fallback: file.is_fallback,
            runs: request.files.runs_scripts && is_script(&file.path),
        };
        let verdict = self.examine(&answer, file.copy.as_deref(), || request.index_url(&file), client, app);
        self.file = Some(request);
        self.found = matches!(verdict, Verdict::Proceed).then_some(file);
        verdict
    }

    /// Applies the rules for the script of FastCGI replicas without a directory, for which the path alone selects the script.
    pub(super) fn guard_script(&mut self, client: &ClientAddress, app: &App) -> Verdict {
        let path = self.script.as_ref().map(|script| script.name.clone()).unwrap_or_default();
        let is_fallback = split_script(&self.routes.inner_path(&self.selection)).is_none();
        let answer = Answer { path: &path, is_fallback, runs: true, ..Answer::default() };
        self.examine(&answer, None, || None, client, app)
    }

    fn examine(
        &mut self,
        answer: &Answer<'_>,
        copy: Option<&[u8]>,
        index_url: impl FnOnce() -> Option<String>,
        client: &ClientAddress,
        app: &App,
    ) -> Verdict {
        let Self { routes, selection, examines_answer, .. } = self;
        if !core::mem::take(examines_answer)
            || (copy.is_none() && routes.plainly_adds_no_guard(selection, answer))
        {
            return Verdict::Proceed;
        }
        let text = core::mem::take(&mut self.head);
        let verdict = match parse_head(&text) {
            Some(head) => self.add_guards_of(answer, copy, index_url, &head, client, app),
            None => Verdict::Refuse(400, "The request is too large"),
        };
        self.head = text;
        verdict
    }

    fn add_guards_of(
        &mut self,
        answer: &Answer<'_>,
        copy: Option<&[u8]>,
        index_url: impl FnOnce() -> Option<String>,
        head: &RequestHead<'_>,
        client: &ClientAddress,
        app: &App,
    ) -> Verdict {
        let Self { routes, selection, .. } = self;
        if answer.runs && !routes.may_run(head, selection, answer) {
            return Verdict::Refuse(404, "Not found");
        }
        let guards = routes.further_guards(head, selection, answer);
        let of_copy = copy.map(|path| routes.further_guards(head, selection, &Answer { path, ..*answer }));
        if of_copy.iter().flatten().any(|guard| !guards.contains(guard)) {
            self.encodings = Encodings::default();
            self.examines_answer = true;
            return Verdict::SkipCopy;
        }
        self.replaces_file = answer.runs && routes.replaces_file(selection, answer);
        let has_access_rule =
            guards.iter().any(|guard| !matches!(guard, Guard::RateLimit(_) | Guard::Internal));
        if has_access_rule && let Some(url) = index_url() {
            Verdict::Redirect(url)
        } else if check_for_services(head, &guards).is_err() {
            Verdict::Refuse(400, BAD_PATH)
        } else if let Err((status, message)) = self.require(guards, head, client, app) {
            Verdict::Refuse(status, message)
        } else {
            Verdict::Proceed
        }
    }
}
