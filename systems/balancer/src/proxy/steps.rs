//! The steps of a request that has a [`Plan`].
//!
//! The address lists and the size limit apply first, and then the rules in `site_rules`. [`Proxy::proceed`] takes the remaining steps in
//! order: further rate limits, basic authentication, forward authentication, a fixed response, files, buffering, and the replicas. The file
//! that answers may add guards, which repeats the first steps. A step that must wait calls `proceed` again when it is done.
//! Meanwhile the request's body stays unread.

use super::Proxy;
use super::applications::{App, BAD_PATH};
use super::client::{Client, Phase};
use super::entity_tags;
use super::error_responses::OwnResponse;
use super::guarding::Verdict;
use super::plan::{FileRequest, Job, Plan, RequestKey, Script};
use super::request_values::RequestValues;
use crate::config::Config;
use crate::message::Context;
use crate::rules::HeadEditor;
use crate::selection::{Routes, Selection};
use machine::{ConnId, Parcel, Rng};
use std::io;
use std::sync::Arc;
use web::encoding::Encodings;
use wire::http::{Body, Fields, Framing, Limits, RequestHead};

const REQUEST_ID: &str = "X-Request-Id";
/// A longer ID from a trusted proxy is replaced.
const REQUEST_ID_MAX: usize = 128;

impl Plan {
    fn new(
        key: RequestKey,
        routes: &Arc<Routes>,
        selection: Selection,
        head: &RequestHead<'_>,
        client: &Client,
        app: &App,
    ) -> Self {
        let config = routes.config(selection.route);
        let handling = &config.handling;
        let traffic = &app.config.traffic;
        let prefix = selection.rewritten.as_ref().map_or(&*app.stripped, |(_, prefix)| prefix);
        let inner_path = routes.inner_path(&selection);
        let script = handling
            .fastcgi
            .as_ref()
            .map(|fastcgi| Script::new(fastcgi, &inner_path, prefix, head, &client.address, traffic));
        let held_tags = handling.compresses.then(|| head.fields.get("if-none-match")).flatten();
        let negotiates = handling.compresses || handling.files.is_some();
        let values = RequestValues {
            head,
            client: &client.address,
            traffic,
            identity_headers: &routes.identity_headers,
        };
        Self {
            key,
            file: handling
                .files
                .as_ref()
                .map(|files| FileRequest::new(files, handling.rewrite.as_ref(), inner_path, head)),
            config: config.clone(),
            routes: routes.clone(),
            selection,
            app: client.app,
            head: Box::default(),
            examines_answer: false,
            redirect: None,
            content: None,
            buckets: Vec::new(),
            logins: Vec::new(),
            approvals: Vec::new(),
            found: None,
            replaces_file: false,
            sends_fallback: false,
            values: values.for_response(config),
            script,
            must_buffer: client.must_buffer(head, config),
            expects_continue: head.expects_continue,
            encodings: if negotiates { Encodings::of(&head.fields) } else { Encodings::default() },
            held_tags: held_tags.unwrap_or_default().into(),
            request_id: None,
            cookies: Vec::new(),
            spool: None,
            download: None,
            compressor: None,
            awaits_step: false,
        }
    }

    /// Continues a request after an internal redirect.
    fn inherit(&mut self, former: &mut Self) {
        self.redirect = former.redirect.take();
        self.request_id = former.request_id.take();
        self.cookies = core::mem::take(&mut former.cookies);
        self.file.iter_mut().for_each(|request| request.target = None);
        if let Some((script, redirect)) = self.script.as_mut().zip(self.redirect.as_ref()) {
            script.set("REQUEST_URI", &*redirect.first_target);
        }
    }

    /// Edits the head for the replica, before the header rules apply.
    pub(super) fn edit_request(&self, head: &mut Vec<u8>, fields: &Fields<'_>) {
        let mut head = HeadEditor::new(head);
        if self.routes.compresses
            && fields.iter().any(|field| matches!(field.name(), [b'i' | b'I', b'f' | b'F', ..]))
        {
            entity_tags::restore(&mut head);
        }
        self.routes.identity_headers.iter().for_each(|name| head.remove(name));
        if let Some(id) = &self.request_id {
            head.set(REQUEST_ID, id.as_bytes());
        }
    }

    /// Edits the head of any response, before the header rules apply.
    pub(super) fn edit_response(&self, head: &mut HeadEditor<'_>) {
        if let Some(id) = &self.request_id {
            head.set(REQUEST_ID, id.as_bytes());
        }
        if let Some(redirect) = &self.redirect {
            redirect.add_cookies(head);
            if !head.is_error() {
                redirect.describe_content(head);
            }
        }
        self.cookies.iter().for_each(|cookie| head.add("Set-Cookie", cookie.as_bytes()));
    }
}

fn request_id(head: &RequestHead<'_>, is_trusted: bool, rng: &mut Rng) -> Box<str> {
    let is_usable = |id: &&[u8]| {
        is_trusted && (1..=REQUEST_ID_MAX).contains(&id.len()) && id.iter().all(u8::is_ascii_graphic)
    };
    match head.fields.get("x-request-id").filter(is_usable) {
        Some(id) => String::from_utf8_lossy(id).into(),
        None => format!("{:016x}{:016x}", rng.next_u64(), rng.next_u64()).into(),
    }
}

impl Proxy {
    /// Gives a request its plan. `text` is the unparsed head. Returns false if the request has been refused.
    pub(super) fn begin_plan(
        &mut self,
        conn: ConnId,
        head: &RequestHead<'_>,
        text: &[u8],
        cx: &mut impl Context,
    ) -> bool {
        let Some(client) = self.clients.get_mut(conn) else { return false };
        let app = &self.apps[client.app];
        // A request has a plan already only after an internal redirect.
        let former_routes = client.plan.as_ref().map(|former| former.routes.clone());
        let routes =
            former_routes.as_ref().unwrap_or_else(|| app.routes(|| client.address.is_https(&head.fields)));
        let Ok(mut selection) = routes.select(head) else {
            self.reject(conn, 400, BAD_PATH, cx);
            return false;
        };
        let handling = &routes.config(selection.route).handling;
        let guards = core::mem::take(&mut selection.guards);
        self.next_ticket += 1;
        let mut plan = Box::new(Plan::new(
            RequestKey { conn, ticket: self.next_ticket },
            routes,
            selection,
            head,
            client,
            app,
        ));
        if let Some(former) = &mut client.plan {
            plan.inherit(former);
            client.end_plan(&mut self.jobs, cx);
        }
        plan.examines_answer = routes.examines_answers(&plan.selection);
        if plan.examines_answer
            || (handling.may_forward() && routes.follows_redirects(client.address.is_trusted))
        {
            plan.head = text.into();
        }
        let admission = plan.require(guards, head, &client.address, app);
        if handling.adds_request_id {
            plan.request_id.get_or_insert_with(|| request_id(head, client.address.is_trusted, &mut self.rng));
        }
        client.log.take_if(|_| handling.is_unlogged);
        if let Some(entry) = &mut client.log {
            entry.request_id.clone_from(&plan.request_id);
        }
        client.plan = Some(plan);
        let body_max = handling.body_max.unwrap_or(self.config.traffic.limits.body_max);
        client.body = Body::new(head.framing, Limits { body_max, ..self.config.traffic.limits });
        if admission.is_err() && handling.fixed.as_ref().is_some_and(|fixed| fixed.status == 404) {
            self.send_refusal(conn, 404, wire::http::reason(404), cx);
        } else if let Err((status, message)) = admission {
            self.send_refusal(conn, status, message, cx);
        } else if matches!(head.framing, Framing::Length(length) if length > body_max) {
            self.reject(conn, 413, &format!("The request body is larger than {body_max} bytes"), cx);
        } else {
            return true;
        }
        false
    }

    /// Returns the client of a request, unless the request has ended.
    pub(super) fn client_of(&mut self, key: RequestKey) -> Option<&mut Client> {
        self.clients
            .get_mut(key.conn)
            .filter(|client| client.plan.as_ref().is_some_and(|plan| plan.key == key))
    }

    pub(super) fn plan_mut(&mut self, conn: ConnId) -> Option<&mut Plan> {
        self.clients.get_mut(conn)?.plan.as_deref_mut()
    }

    /// Takes the next step of a request that has passed its rules.
    pub(super) fn proceed(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        let Some(plan) = client.plan.as_deref_mut() else { return self.gather_or_place(conn, cx) };
        let handling = &plan.config.handling;
        let key = plan.key;
        if let Some(bucket) = plan.buckets.pop() {
            self.request_token(conn, bucket, cx);
        } else if let Some(login) = plan.logins.pop() {
            self.check_login(key, login, cx);
        } else if let Some((service, request)) = plan.approvals.last().cloned() {
            self.request_approval(key, service, request, cx);
        } else if handling.fixed.is_some() {
            let (config, location) = (plan.config.clone(), plan.selection.location.take());
            self.send_fixed(conn, &config, location.as_deref(), cx);
        } else if let Some(request) = plan.file.take() {
            match plan.found.take() {
                Some(file) => self.answer_with(conn, &request, file, cx),
                None => self.look_up_file(key, request, cx),
            }
        } else if handling.files.is_none() && plan.examines_answer {
            let verdict = plan.guard_script(&client.address, &self.apps[client.app]);
            self.follow_verdict(conn, verdict, cx);
        } else if handling.lacks_replicas {
            self.send_refusal(conn, 404, "Not found", cx);
        } else if core::mem::take(&mut plan.must_buffer)
            && !client.body.is_done()
            && (client.is_chunked || self.spool_disk.has_room())
        {
            self.begin_buffering(conn, cx);
        } else if plan.script.is_some() && !client.translate_to_fastcgi(conn, cx) {
            self.send_refusal(conn, 404, "Not found", cx);
        } else {
            self.append_short_body(conn);
            self.gather_or_place(conn, cx);
        }
    }

    pub(super) fn follow_verdict(&mut self, conn: ConnId, verdict: Verdict, cx: &mut impl Context) {
        match verdict {
            Verdict::Proceed | Verdict::SkipCopy => self.proceed(conn, cx),
            Verdict::Redirect(url) => self.send_redirect(conn, 307, &url, cx),
            Verdict::Refuse(status, message) => self.send_refusal(conn, status, message, cx),
        }
    }

    pub(crate) fn on_work_done(&mut self, result: Parcel, cx: &mut impl Context) {
        let (job, result) = self.jobs.on_work_done(result);
        let result = result.unwrap_or_else(|error| Err(io::Error::other(error)));
        match job {
            Job::Lookup(key, request) => self.on_looked_up(key, request, result, cx),
            Job::Compress(work) => self.on_file_compressed(&work, cx),
            Job::Download(key) => self.on_download_read(key, result, cx),
            Job::Upload(key, attempt) => self.on_upload_read(key, attempt, result, cx),
            Job::Spill(key) => self.on_spilled(key, result, cx),
            Job::Login(key, check) => self.on_login_checked(key, check, result, cx),
            Job::Discard => {}
        }
    }

    /// Makes a request wait for the thread pool or the authentication service.
    pub(super) fn begin_preparing(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.phase = Phase::Preparing;
        self.set_deadline(conn, cx.now() + self.config_of(conn).timeouts.response, cx);
    }

    fn send_fixed(&mut self, conn: ConnId, config: &Config, location: Option<&str>, cx: &mut impl Context) {
        let Some(fixed) = &config.handling.fixed else { return };
        let response = match &fixed.content {
            None if fixed.status >= 400 => {
                self.error_response(conn, fixed.status, wire::http::reason(fixed.status))
            }
            None => OwnResponse::new(fixed.status, "text/plain", b""),
            Some((media, body)) => OwnResponse::new(fixed.status, media, body.as_bytes()),
        };
        let response =
            location.into_iter().fold(response, |response, to| response.with_header("Location", to));
        self.send_own(conn, response, cx);
    }
}
