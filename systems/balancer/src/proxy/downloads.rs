//! Answers requests with static files. [`web::files`] finds and reads them. A replica can ask for one with `X-Accel-Redirect`.

use super::cached_files::{Source, send_content};
use super::client::{Client, Phase};
use super::failure_log::Failure;
use super::guarding::parse_head;
use super::plan::{
    ACCEL_REDIRECT, FileRequest, FileTransfer, InternalRedirect, Job, Product, Progress, RequestKey,
};
use super::{Proxy, compressing};
use crate::message::Context;
use crate::routes::is_script;
use crate::rules::HeadEditor;
use crate::shortage::Step;
use core::fmt::NumBuffer;
use machine::ConnId;
use machine::blob::BLOB_MIN;
use machine::shortage::is_shortage;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use web::files::{Compression, FileResponse, Found, OpenFile};
use wire::http::{Asked, Fields, Framing, HeadWriter, Version};

impl Client {
    /// Whether a replica's response is an internal redirect. Without an internal route, the header is meant for a trusted proxy in front.
    #[inline]
    pub(super) fn is_redirected_by(&self, response: &Fields<'_>) -> bool {
        response.get(ACCEL_REDIRECT).is_some()
            && (!self.address.is_trusted
                || self.plan.as_ref().is_some_and(|plan| plan.routes.has_internal_route))
    }
}

const LOGGED_PATH_CHARS_MAX: usize = 200;

impl Proxy {
    /// Starts a request again at the path that its replica has named. The replica's connection must have been released.
    pub(super) fn redirect_internally(&mut self, conn: ConnId, response: &Fields<'_>, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.keep_alive &= client.body.is_done();
        let mut next = Err((502, "the application only forwards; add a route with `internal = true`"));
        if let Some(plan) = client.plan.as_deref_mut()
            && let Some(request) = parse_head(&plan.head)
        {
            client.app = plan.app;
            let redirect = plan.redirect.get_or_insert_with(|| InternalRedirect::new(&plan.config.handling));
            redirect.passed.append(&mut plan.selection.guards);
            next = redirect.follow(&request, response, &self.apps[plan.app].stripped);
        }
        let (status, why) = match next.as_ref().map(|text| (text, parse_head(text))) {
            Ok((text, Some(head))) => {
                client.begin_message(&head, self.config.traffic.limits);
                client.phase = Phase::Preparing;
                if self.begin_plan(conn, &head, text, cx) {
                    self.prepare_forwarding(conn, &head, cx);
                }
                return;
            }
            Ok((_, None)) => (502, "it is not a valid target"),
            Err(refusal) => *refusal,
        };
        // The query may have a credential, such as the signature of a storage service's URL.
        let target =
            response.get(ACCEL_REDIRECT).and_then(|target| target.split(|byte| *byte == b'?').next());
        let target = target.unwrap_or_default().escape_ascii();
        self.send_private_error(
            conn,
            status,
            &format!("cannot follow X-Accel-Redirect to {target}: {why}"),
            cx,
        );
    }

    pub(super) fn look_up_file(&mut self, key: RequestKey, request: FileRequest, cx: &mut impl Context) {
        let Some((encodings, app)) = self.plan_mut(key.conn).map(|plan| (plan.encodings, plan.app)) else {
            return;
        };
        if !request.is_read && request.files.falls_back_to_replicas {
            return self.proceed(key.conn, cx);
        }
        match request.files.directory.find_cached(&request.path, encodings) {
            // A script needs the directory's real path, which only a blocking lookup knows.
            Some(Found::File(file)) if request.files.runs_scripts && is_script(&file.path) => {}
            Some(found) => return self.on_found(key.conn, request, found, cx),
            None => {}
        }
        self.begin_preparing(key.conn, cx);
        let (files, path) = (request.files.clone(), request.path.clone());
        // A script that a deploy has removed must not run any more.
        let releases = if is_script(&path) { Arc::default() } else { self.apps[app].releases.0.clone() };
        self.jobs.run(
            Job::Lookup(key, request),
            move || {
                files
                    .directory
                    .find_with_refusal(&path, encodings, &releases)
                    .map(|(found, why)| Product::Found(found, why))
            },
            cx,
        );
    }

    pub(super) fn on_looked_up(
        &mut self,
        key: RequestKey,
        request: FileRequest,
        result: io::Result<Product>,
        cx: &mut impl Context,
    ) {
        let Some(plan) = self.client_of(key).and_then(|client| client.plan.as_mut()) else { return };
        if result.as_ref().is_err_and(is_shortage) {
            plan.file = Some(request);
            return self.starve(key.conn, Step::Plan, cx);
        }
        let mut report = |effect: std::fmt::Arguments<'_>, why: &str| {
            let root = request.files.directory.root();
            // The visitor chooses the path, and a long one must not push the reason out of the message.
            let path: String =
                String::from_utf8_lossy(&request.path).chars().take(LOGGED_PATH_CHARS_MAX).collect();
            let cause = &format!("cannot open {path:?} in {}: {why}", root.display());
            let file = Some((root.as_os_str().as_encoded_bytes().into(), request.path.clone()));
            self.report_failure(key.conn, Failure { effect, cause, file }, cx);
        };
        let error = match result {
            Ok(Product::Found(found, refusal)) => {
                if let Some(why) = refusal {
                    report(format_args!("a file counts as missing"), &why);
                }
                return self.on_found(key.conn, request, found, cx);
            }
            Ok(_) => unreachable!("a lookup produces its result"),
            Err(error) => error,
        };
        let status = match error.kind() {
            _ if request.files.falls_back_to_replicas => {
                report(format_args!("a request was passed to the replicas"), &error.to_string());
                return self.proceed(key.conn, cx);
            }
            ErrorKind::NotFound | ErrorKind::NotADirectory => 404,
            ErrorKind::PermissionDenied => 403,
            _ => 500,
        };
        report(format_args!("a request got status {status}"), &error.to_string());
        self.send_refusal(key.conn, status, wire::http::reason(status), cx);
    }

    fn on_found(&mut self, conn: ConnId, request: FileRequest, found: Found, cx: &mut impl Context) {
        if let Some((status, url)) = request.redirect(&found) {
            return self.send_redirect(conn, status, &url, cx);
        }
        match found {
            Found::File(file) => {
                let Some(client) = self.clients.get_mut(conn) else { return };
                let Some(plan) = client.plan.as_deref_mut() else { return };
                let verdict = plan.guard_file(request, file, &client.address, &self.apps[client.app]);
                self.follow_verdict(conn, verdict, cx);
            }
            _ if request.files.falls_back_to_replicas => self.proceed(conn, cx),
            Found::NoIndex => self.send_refusal(conn, 403, "The directory has no index file", cx),
            Found::LacksSlash | Found::Missing => self.send_refusal(conn, 404, "Not found", cx),
        }
    }

    /// Sends or runs a file whose guards the request has passed.
    pub(super) fn answer_with(
        &mut self,
        conn: ConnId,
        request: &FileRequest,
        mut file: OpenFile,
        cx: &mut impl Context,
    ) {
        let Some(plan) = self.plan_mut(conn) else { return };
        if file
            .link_target
            .iter()
            .chain(&file.outside)
            .chain(&file.copy)
            .chain([&file.path])
            .any(|path| is_script(path))
        {
            match plan.script.as_mut().filter(|_| request.files.runs_scripts && is_script(&file.path)) {
                Some(script) => script.locate(file.path, file.real_root.as_deref()),
                None if request.files.falls_back_to_replicas => {}
                None => return self.send_refusal(conn, 404, "Not found", cx),
            }
            self.proceed(conn, cx);
        } else if request.is_read {
            plan.sends_fallback = request.is_substitute(&file);
            if let Some(media) = plan.redirect.as_ref().and_then(|redirect| redirect.content_type()) {
                file.media = String::from_utf8_lossy(media).into_owned().into();
            }
            self.send_file(conn, request.conditions.respond(file), None, cx);
        } else {
            let response = self.error_response(conn, 405, "Method not allowed");
            self.send_own(conn, response.with_header("Allow", "GET, HEAD"), cx);
        }
    }

    pub(super) fn on_file_compressed(&mut self, work: &Arc<Compression>, cx: &mut impl Context) {
        for (key, response) in self.cached_files.release(work) {
            if self.client_of(key).is_some() {
                self.send_file(
                    key.conn,
                    response,
                    Some(work.result().map_or(Source::File, |stored| Source::Memory(stored.into()))),
                    cx,
                );
            }
        }
    }

    /// `source` is known if the response has waited for a compression.
    fn send_file(
        &mut self,
        conn: ConnId,
        mut response: FileResponse,
        source: Option<Source>,
        cx: &mut impl Context,
    ) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.keep_alive &= client.body.is_done() && !client.has_ended() && self.shutdown.is_none();
        let Some(plan) = client.plan.as_deref_mut() else { return };
        let (status, length) = (response.status, response.body.len());
        self.scratch.clear();
        let mut writer = HeadWriter::response(&mut self.scratch, Version::Http11, status, "");
        writer.known("Date", self.date.at(cx.wall_time()));
        response.write_fields(&mut writer);
        writer.framing(if status == 304 { Framing::None } else { Framing::Length(length) });
        writer.persistence(client.version, client.keep_alive);
        writer.end();
        let mut head = HeadEditor::new(&mut self.scratch);
        plan.edit_response(&mut head);
        head.apply_to_response(
            plan.config.rules.all_response_headers().iter(),
            &plan.values,
            plan.sends_fallback,
        );
        if let Some(files) = plan.config.handling.files.as_ref().filter(|_| status < 400) {
            head.apply_to_response(&files.headers, &plan.values, plan.sends_fallback);
        }
        let body = compressing::Body {
            status,
            length: Some(response.size),
            asked: client.asked,
            version: client.version,
            is_file: true,
        };
        let is_compressible = plan.config.handling.compresses_type(response.media.as_bytes());
        let encoding = if is_compressible { plan.choose_encoding(&mut head, body) } else { None };
        let has_body = client.asked != Asked::Head;
        match source.or_else(|| has_body.then(|| self.cached_files.source(conn, &mut response, encoding, cx)))
        {
            Some(Source::Pending(work)) => {
                self.cached_files.wait(work, plan.key, response, &mut self.jobs, cx);
                return self.begin_preparing(conn, cx);
            }
            Some(Source::Memory(content)) => {
                if let Some(encoding) = encoding {
                    compressing::declare_encoding(&mut head, encoding, body);
                    head.add("Content-Length", content.bytes().len().format_into(&mut NumBuffer::new()));
                }
                plan.content = Some((content, 0));
            }
            Some(Source::File) | None => {
                if encoding.is_some() {
                    plan.begin_compression(&mut head, body, &self.long_responses);
                }
                plan.download = has_body.then(|| FileTransfer::new(response.body));
            }
        }
        cx.write(conn, &self.scratch);
        (client.phase, client.reading) = (Phase::Responding, machine::Reader::default());
        client.fin_hides_truncation = false;
        self.apps[client.app].metrics.count_status(status);
        if let Some(entry) = &mut client.log {
            entry.status = status;
        }
        if has_body { self.continue_download(conn, cx) } else { self.end_response(conn, cx) }
    }

    /// Sends as much of a file as the client or the compressor accepts.
    pub(super) fn continue_download(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        let Some(plan) = client.plan.as_deref_mut() else { return };
        if let Some((content, offset)) = &mut plan.content {
            let sent = send_content(conn, content, *offset, cx);
            *offset += sent;
            client.log.iter_mut().for_each(|entry| entry.bytes += sent as u64);
            let deadline = cx.now() + plan.config.timeouts.response;
            return if *offset < content.bytes().len() {
                self.set_deadline(conn, deadline, cx)
            } else {
                self.end_response(conn, cx)
            };
        }
        let Some(download) = &mut plan.download else { return };
        while !download.is_done()
            && plan
                .compressor
                .as_ref()
                .map_or_else(|| cx.writable_bytes(conn) > 0, |compressor| compressor.wants_input())
        {
            let direct = plan.compressor.is_none().then_some(conn);
            let sent = match (
                download.advance(direct, Job::Download(plan.key), &mut self.jobs, cx),
                &mut plan.compressor,
            ) {
                (Progress::Waiting, _) => break,
                (Progress::Sent(length), _) => length,
                (Progress::Bytes(bytes), Some(compressor)) => {
                    compressor.push(&bytes, download.is_done());
                    0
                }
                (Progress::Bytes(bytes), None) => {
                    let length = bytes.len();
                    if length < BLOB_MIN {
                        cx.write(conn, &bytes)
                    } else {
                        cx.write_blob(conn, bytes.into())
                    }
                    length as u64
                }
            };
            client.log.iter_mut().for_each(|entry| entry.bytes += sent);
        }
        if plan.compressor.is_none() && download.is_done() {
            return self.end_response(conn, cx);
        }
        self.request_step(conn, cx);
        self.set_deadline(conn, cx.now() + self.config_of(conn).timeouts.response, cx);
    }

    pub(super) fn on_download_read(
        &mut self,
        key: RequestKey,
        result: io::Result<Product>,
        cx: &mut impl Context,
    ) {
        let Some(download) = self.client_of(key).and_then(|client| client.plan.as_mut()?.download.as_mut())
        else {
            return;
        };
        match download.on_read(result) {
            Ok(()) => self.continue_download(key.conn, cx),
            Err(error) => {
                self.log_failure(
                    key.conn,
                    format_args!("a response was cut short"),
                    &format!("cannot read the file: {error}"),
                    cx,
                );
                self.cut_response(key.conn, cx);
            }
        }
    }
}
