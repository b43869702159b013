//! A runner runs one job and mails its output. It needs neither the node nor the proxy to finish.

use super::console::Printer;
use super::sendmail::{self, Envelope, MAIL_BYTES_MAX};
use super::shell::{Shell, signal_descendants};
use super::{NOT_STARTED, duplicate, launcher, read_message, write_message};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use scheduler::cron::{MAILED, Mail, Mask, NO_MAILER, REFUSED, Report, Request, Session};
use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc;
use std::time::Duration;

/// The pause between rounds of SIGKILL. One round can miss a process that has just been forked.
const KILL_EVERY: Duration = Duration::from_millis(50);

/// A job ends without waiting any longer for `sendmail`.
const MAIL_WAIT_MAX: Duration = Duration::from_secs(2);

/// The pauses between the attempts at a mail that the leader cannot take over. The mail is dropped after the last attempt.
const RETRY_AFTER_S: [u64; 5] = [1, 10, 60, 600, 3000];

static IS_STOPPING: AtomicBool = AtomicBool::new(false);
static HAS_ENDED: AtomicBool = AtomicBool::new(false);

pub(super) fn run() -> io::Result<i32> {
    nix::unistd::setsid()?;
    let proxy: UnixStream = duplicate(io::stdin())?;
    let mut control = BufReader::new(proxy.try_clone()?);
    let request: Request = read_message(&mut control)?;
    let token = std::env::var(launcher::TOKEN).map_err(io::Error::other)?;
    if request.launcher.as_ref().is_none_or(|launcher| launcher.token != token) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    // Writes fail once the node has stopped, which must not affect the job.
    let send = |bytes: &[u8]| drop((&proxy).write_all(&[&bytes.len().to_ne_bytes(), bytes].concat()));
    let finish = |report: &Report| {
        send(&[]);
        write_message(&proxy, report).is_ok()
    };
    let mut shell = Shell::start(&request).inspect_err(|why| {
        finish(&Report { exit: NOT_STARTED, signal: None, note: Some(why.to_string()) });
    })?;
    let shell_pid = shell.pid();
    std::thread::Builder::new().spawn(move || obey(control, shell_pid))?;
    let mut spool = request.mail.as_ref().map(|mail| Spool::new(mail, &request));
    let mut printer = request.console.as_ref().map(Printer::new);
    let report = shell.wait(&IS_STOPPING, |bytes| {
        spool.iter_mut().for_each(|spool| spool.add(bytes, false));
        printer.iter_mut().for_each(|printer| printer.add(bytes));
        send(bytes);
    })?;
    printer.into_iter().for_each(Printer::finish);
    HAS_ENDED.store(true, SeqCst);
    let discarding = shell.discard_output();
    let finish = |note: Option<&str>| finish(&Report { note: note.map(str::to_owned), ..report });
    match spool.filter(|_| !IS_STOPPING.load(SeqCst)).and_then(Spool::close) {
        Some((mail, file)) => deliver(mail, &file, &request.session, &finish),
        None => _ = finish(None),
    }
    std::thread::Builder::new()
        .spawn(|| while nix::sys::wait::wait() != Err(nix::errno::Errno::ECHILD) {})?;
    let _ = discarding?.join();
    Ok(0)
}

/// Passes the signals that the proxy gets on to the job. The death of a proxy that got no SIGTERM means that the node has stopped.
fn obey(mut control: impl Read, shell: Pid) {
    while control.read_exact(&mut [0]).is_ok() && !HAS_ENDED.load(SeqCst) {
        IS_STOPPING.store(true, SeqCst);
        signal_descendants(shell, Signal::SIGTERM);
    }
    while IS_STOPPING.load(SeqCst) && !HAS_ENDED.load(SeqCst) {
        signal_descendants(shell, Signal::SIGKILL);
        std::thread::sleep(KILL_EVERY);
    }
}

/// The mail about a running job.
struct Spool<'a> {
    mail: &'a Mail,
    mask: Mask,
    /// `None` if the disk is full or the output is too large.
    file: Option<File>,
    output_bytes: usize,
}

impl<'a> Spool<'a> {
    fn new(mail: &'a Mail, request: &Request) -> Self {
        let secrets = request.secrets.iter().filter_map(|name| request.session.variables.get(name));
        let file =
            tempfile::tempfile().ok().filter(|mut file| file.write_all(mail.header.as_bytes()).is_ok());
        Self { mail, mask: Mask::new(secrets.map(String::as_str)), file, output_bytes: 0 }
    }

    fn add(&mut self, bytes: &[u8], is_last: bool) {
        self.output_bytes += bytes.len();
        self.file.take_if(|file| {
            self.output_bytes > MAIL_BYTES_MAX || file.write_all(&self.mask.filter(bytes, is_last)).is_err()
        });
    }

    /// Returns the complete mail, unless the job has printed nothing or its output did not fit.
    fn close(mut self) -> Option<(&'a Mail, File)> {
        self.add(&[], true);
        Some((self.mail, self.file.filter(|_| self.output_bytes > 0)?))
    }
}

/// Sends a job's mail. `finish` ends the run with a note, and returns whether the proxy is still there. The leader takes over a mail that
/// fails before the run ends. The runner retries all others.
fn deliver(mail: &Mail, mut file: &File, session: &Session, finish: &(impl Fn(Option<&str>) -> bool + Sync)) {
    let envelope = Envelope::Output { to: mail.to.clone() };
    let mut attempt = || match file.rewind().and_then(|()| file.try_clone()) {
        Ok(file) => sendmail::send(&mail.sendmail, &envelope, Some(session), file),
        Err(_) => sendmail::TEMPORARY_FAILURE,
    };
    // A status with a note is final.
    let note = |status| match status {
        0 => Some(MAILED),
        sendmail::UNKNOWN_USER | sendmail::UNKNOWN_HOST => Some(REFUSED),
        NOT_STARTED if !session.variables.contains_key("MAILTO") => Some(NO_MAILER),
        _ => None,
    };
    let (sender, receiver) = mpsc::channel();
    let report_in_time = move || {
        let status = receiver.recv_timeout(MAIL_WAIT_MAX);
        finish(status.map_or(Some(MAILED), note)) && status.is_ok()
    };
    let (mut status, is_reported) = std::thread::scope(|scope| {
        let reporter = std::thread::Builder::new().spawn_scoped(scope, report_in_time);
        let status = attempt();
        let _ = sender.send(status);
        (status, reporter.map_or_else(|_| finish(note(status)), |thread| thread.join().unwrap_or(false)))
    });
    let job = session.variables.get("JOB_ID").map_or("", String::as_str);
    let mut pauses = RETRY_AFTER_S.into_iter();
    while !is_reported && status != 0 {
        let pause = pauses.next().filter(|_| note(status).is_none());
        let outcome = if pause.is_some() { "retried" } else { "dropped" };
        let warning =
            format!("sendmail failed with status {status}, so the mail of job {job} is {outcome}\n");
        let _ = io::stderr().write_all(warning.as_bytes());
        let Some(seconds) = pause else { return };
        std::thread::sleep(Duration::from_secs(seconds));
        status = attempt();
    }
}
