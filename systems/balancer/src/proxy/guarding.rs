//! Turns guards into steps of a [`Plan`]: first those of the request's path, and later those of the file or script that answers.

use super::applications::{App, BAD_PATH};
use super::forwarded::{ClientAddress, is_one_of};
use super::plan::{FileRequest, Login, Plan};
use super::{Proxy, forward_auth};
use crate::message::Context;
use crate::routes::passwords::Credentials;
use crate::routes::{Guard, is_script, split_script};
use crate::selection::{Answer, check_for_services};
use machine::ConnId;
use web::encoding::Encodings;
use web::files::OpenFile;
use wire::Outcome;
use wire::http::{RequestHead, RequestReader};

impl Plan {
    /// Adds guards to the request. Returns false if an address list refuses the client. A client whose address is unknown passes no list.
    pub(super) fn require(
        &mut self,
        guards: Vec<Guard>,
        head: &RequestHead<'_>,
        client: &ClientAddress,
        app: &App,
    ) -> bool {
        let trusted = &app.settings.config.trusted_proxies;
        let ip = || client.origin_ip(&head.fields, trusted);
        let mut is_admitted = true;
        for guard in &guards {
            match guard {
                Guard::Allow(list) => is_admitted &= ip().is_some_and(|ip| is_one_of(list, ip)),
                Guard::Deny(list) => is_admitted &= ip().is_some_and(|ip| !is_one_of(list, ip)),
                Guard::Passwords(file) => {
                    let credentials = head.fields.get("authorization").and_then(Credentials::parse);
                    self.logins.push(Login { file: file.clone(), credentials });
                }
                Guard::Service(service) => {
                    let request = forward_auth::request(service, head, &self.selection.path, client, trusted);
                    self.approvals.push((service.clone(), request));
                }
                Guard::RateLimit(route) => {
                    let settings = self.routes.settings(*route);
                    let scope = &settings.handling.rate_limit_scope;
                    // `site_rules` applies the limit of the route that handles the request.
                    if *scope != self.settings.handling.rate_limit_scope
                        && let Some((limit, ip)) = settings.rules.rate_limit.zip(ip())
                        && !is_one_of(&settings.rules.rate_limit_exempt, ip)
                    {
                        self.buckets.push(limit.bucket(scope.as_ref().unwrap_or(&app.name), ip));
                    }
                }
            }
        }
        self.selection.guards.extend(guards);
        is_admitted
    }
}

/// The effect of the rules for the file that answers.
enum Verdict {
    /// The plan has the file's guards as further steps.
    Proceed,
    /// The precompressed copy has guards that its original lacks.
    SkipCopy,
    Redirect(String),
    Refuse(u16, &'static str),
}

impl Proxy {
    /// Continues a request whose lookup has found a file.
    pub(super) fn guard_file(
        &mut self,
        conn: ConnId,
        request: FileRequest,
        file: OpenFile,
        cx: &mut impl Context,
    ) {
        let answer = Answer {
            path: &file.path,
            link_target: file.link_target.as_deref(),
            is_fallback: file.is_fallback,
            runs: request.files.runs_scripts && is_script(&file.path),
        };
        let Some(verdict) = self.examine(conn, &answer, file.copy.as_deref(), || request.index_url(&file))
        else {
            return self.answer_with(conn, &request, file, cx);
        };
        let Some(plan) = self.plan_mut(conn) else { return };
        plan.file = Some(request);
        plan.found = matches!(verdict, Verdict::Proceed).then_some(file);
        self.follow(conn, verdict, cx);
    }

    /// Continues a request to FastCGI replicas without a directory, for which the path alone selects the script.
    pub(super) fn guard_script(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(plan) = self.plan_mut(conn) else { return };
        let path = plan.script.as_ref().map(|script| script.name.clone()).unwrap_or_default();
        let is_fallback = split_script(&plan.routes.inner_path(&plan.selection)).is_none();
        let answer = Answer { path: &path, link_target: None, is_fallback, runs: true };
        let verdict = self.examine(conn, &answer, None, || None).unwrap_or(Verdict::Proceed);
        self.follow(conn, verdict, cx);
    }

    /// Returns `None` if no rule depends on the file.
    fn examine(
        &mut self,
        conn: ConnId,
        answer: &Answer<'_>,
        copy: Option<&[u8]>,
        index_url: impl FnOnce() -> Option<String>,
    ) -> Option<Verdict> {
        let client = self.clients.get_mut(conn)?;
        let plan = client.plan.as_deref_mut()?;
        let text = plan.head.take()?;
        let Outcome::Done { value: head, .. } = RequestReader::new(self.config.limits).next(&text) else {
            return Some(Verdict::Refuse(400, "The request exceeds a limit that has just been lowered"));
        };
        let Plan { routes, selection, .. } = &*plan;
        if answer.runs && !routes.may_run(&head, selection, answer) {
            return Some(Verdict::Refuse(404, "Not found"));
        }
        let guards = routes.further_guards(&head, selection, answer);
        let of_copy = copy.map(|path| routes.further_guards(&head, selection, &Answer { path, ..*answer }));
        if of_copy.iter().flatten().any(|guard| !guards.contains(guard)) {
            plan.encodings = Encodings::default();
            plan.head = Some(text.clone());
            return Some(Verdict::SkipCopy);
        }
        plan.replaces_file = answer.runs && routes.replaces_file(selection, answer);
        let has_access_rule = guards.iter().any(|guard| !matches!(guard, Guard::RateLimit(_)));
        Some(if has_access_rule && let Some(url) = index_url() {
            Verdict::Redirect(url)
        } else if check_for_services(&head, &guards).is_err() {
            Verdict::Refuse(400, BAD_PATH)
        } else if plan.require(guards, &head, &client.address, &self.apps[client.app]) {
            Verdict::Proceed
        } else {
            Verdict::Refuse(403, "Access is denied")
        })
    }

    fn follow(&mut self, conn: ConnId, verdict: Verdict, cx: &mut impl Context) {
        match verdict {
            Verdict::Proceed | Verdict::SkipCopy => self.proceed(conn, cx),
            Verdict::Redirect(url) => self.send_redirect(conn, 307, &url, cx),
            Verdict::Refuse(status, message) => self.send_refusal(conn, status, message, cx),
        }
    }
}
