//! Sends notifications as mail, through the machine's `sendmail`.
//!
//! The node starts its own program as a *notifier*, which runs `sendmail` and reports the outcome by its exit status.

use crate::job::cron_mail::{IMPLIED, REFUSED};
use crate::job::secrets::check_addresses;
use crate::job::{JobId, JobResult};
use crate::state_machine::JobStore;
use crate::state_machine::outbox::Notification;
use crate::worker::cron::{NOTIFIER, OWN_PROGRAM};
use core::time::Duration;
use machine::{ChildEvent, ChildId, Command, ConnId, Context, Instant, Limit, PipeKind, Signal};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// `sendmail` is killed after this long, and the mail is sent again later.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The maximum number of `sendmail` processes.
const SENDING_MAX: usize = 8;

/// The maximum length of a subject, in characters.
const SUBJECT_CHARS_MAX: usize = 160;

/// The notifier's exit status for a missing program.
const NOT_STARTED: i32 = 127;

/// Why a notification was not delivered.
pub(super) enum Failure {
    Temporary(String),
    Permanent(String),
    /// Nobody has asked for the mail, and the machine cannot send any.
    NoMailer,
}

struct Mail {
    notification: Arc<Notification>,
    message: Vec<u8>,
    kill_at: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Mailer {
    sending: BTreeMap<ChildId, Mail>,
    pipes: BTreeSet<ConnId>,
    pub(super) finished: Vec<(Arc<Notification>, Result<(), Failure>)>,
}

impl Mailer {
    pub(super) fn has_room(&self) -> bool {
        self.sending.len() < SENDING_MAX
    }

    /// Starts the notifier with the program `sendmail`. `host` is the machine's name.
    pub(super) fn send(
        &mut self,
        (sendmail, host): (&str, &str),
        to: &str,
        notification: Arc<Notification>,
        store: &JobStore,
        cx: &mut impl Context,
    ) {
        let to = to.strip_suffix(IMPLIED).unwrap_or(to);
        if let Err(why) = check_addresses(to) {
            return self.finished.push((notification, Err(Failure::Permanent(why))));
        }
        let body: Value = serde_json::from_str(&notification.body).unwrap_or_default();
        let from = body["from"].as_str().filter(|from| check_addresses(from).is_ok());
        let job = body["job"].as_str().and_then(JobId::parse).and_then(|id| store.job(id));
        let result = job.filter(|job| body["attempt"] == job.attempt).and_then(|job| job.result.as_ref());
        if body["event"] == "output" && result.is_some_and(|result| result.note.as_deref() == Some(REFUSED)) {
            return self.finished.push((notification, Err(Failure::Permanent(REFUSED.into()))));
        }
        let child = cx.spawn(Command {
            program: OWN_PROGRAM.into(),
            args: [NOTIFIER, sendmail].into_iter().chain(from).map(Into::into).collect(),
            pipes: vec![PipeKind::Input],
            limits: vec![Limit::StandardError],
            ..Command::default()
        });
        let message =
            match job.zip(result).filter(|(job, _)| body["event"] == "output" && job.spec.is_imported()) {
                Some((job, result)) => {
                    let host = job.spec.options().labels.get("host").map_or(host, |own| own).to_owned();
                    [
                        job.spec.cron_mail_header(to, &host).as_bytes(),
                        &result.stdout_bytes(),
                        &result.stderr_bytes(),
                    ]
                    .concat()
                }
                None => message(to, from, host, &body, result),
            };
        self.sending.insert(child, Mail { notification, message, kill_at: Some(cx.now() + TIMEOUT) });
    }

    /// If `child` is a `sendmail`, writes its message and returns `true`.
    pub(super) fn on_open(&mut self, conn: ConnId, child: ChildId, cx: &mut impl Context) -> bool {
        let Some(mail) = self.sending.get(&child) else { return false };
        cx.write(conn, &mail.message);
        cx.close_write(conn);
        self.pipes.insert(conn)
    }

    pub(super) fn on_close(&mut self, conn: ConnId) -> bool {
        self.pipes.remove(&conn)
    }

    /// Returns whether the child is a `sendmail`.
    pub(super) fn on_child(&mut self, child: ChildId, event: &ChildEvent) -> bool {
        let Some(mail) = self.sending.get(&child) else { return false };
        let outcome = match event {
            ChildEvent::Started { .. } => return true,
            ChildEvent::Exited(NOT_STARTED) if mail.notification.webhook.ends_with(IMPLIED) => {
                Err(Failure::NoMailer)
            }
            ChildEvent::Exited(NOT_STARTED) => Err(Failure::Permanent(
                "there is no sendmail; install a mail server, or set --sendmail".into(),
            )),
            ChildEvent::Exited(0) => Ok(()),
            // These statuses of sysexits.h refuse the arguments, the message or a recipient. Other recipients may have the mail already.
            ChildEvent::Exited(status @ (64 | 65 | 67 | 68)) => {
                Err(Failure::Permanent(format!("sendmail refused the mail with status {status}")))
            }
            ChildEvent::Exited(status) => {
                Err(Failure::Temporary(format!("sendmail exited with status {status}")))
            }
            ChildEvent::Stopped(cause) => Err(Failure::Temporary(format!("sendmail was stopped: {cause}"))),
            ChildEvent::Killed(signal) => {
                Err(Failure::Temporary(format!("sendmail was killed by signal {signal}")))
            }
            ChildEvent::Unstarted(why) => Err(Failure::Temporary(why.to_string())),
        };
        self.finished.extend(self.sending.remove(&child).map(|mail| (mail.notification, outcome)));
        true
    }

    pub(super) fn kill_overdue(&mut self, cx: &mut impl Context) {
        for (child, mail) in &mut self.sending {
            if mail.kill_at.take_if(|at| *at <= cx.now()).is_some() {
                cx.signal(*child, Signal::Kill);
            }
        }
    }
}

/// Formats a mail. It has the job's whole stored output if `result` is known, and otherwise the end that the notification holds.
fn message(to: &str, from: Option<&str>, host: &str, body: &Value, result: Option<&JobResult>) -> Vec<u8> {
    let text = body["text"].as_str().unwrap_or_default();
    let text = html_escape::decode_html_entities(text);
    let printable = |each: char| if each.is_control() { ' ' } else { each };
    let subject: String = format!("[{host}] {text}").chars().take(SUBJECT_CHARS_MAX).map(printable).collect();
    let subject = match subject.is_ascii() {
        true => subject,
        false => format!("=?UTF-8?B?{}?=", data_encoding::BASE64.encode(subject.as_bytes())),
    };
    let from = from.map(|from| format!("From: {from}\n")).unwrap_or_default();
    let head = format!(
        "{from}To: {to}\nSubject: {subject}\nMIME-Version: 1.0\nContent-Type: text/plain; charset=UTF-8\n\
         Content-Transfer-Encoding: 8bit\nAuto-Submitted: auto-generated\n\n{text}\n\n"
    );
    match result {
        Some(result) => [head.as_bytes(), &result.stdout_bytes(), &result.stderr_bytes()].concat(),
        None => (head + body["output"].as_str().unwrap_or_default()).into_bytes(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_notification_cannot_add_a_header() {
        let body = serde_json::json!({"text": "a &lt;b&gt;\nBcc: other", "output": "end"});
        let mail = String::from_utf8(message("ann", None, "db1", &body, None)).expect("it should be UTF-8");
        let (head, text) = mail.split_once("\n\n").expect("the mail should have a body");
        assert!(head.starts_with("To: ann\nSubject: [db1] a <b> Bcc: other\nMIME-Version"), "{head}");
        assert_eq!(text, "a <b>\nBcc: other\n\nend");
    }
}
