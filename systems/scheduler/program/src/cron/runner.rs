//! A runner runs one job and mails its output. It needs neither the node nor the proxy to finish.

use super::sendmail::{self, Envelope, MAIL_BYTES_MAX};
use super::shell::{Shell, signal_descendants};
use super::{NOT_STARTED, duplicate, launcher, read_message, write_message};
use nix_process::sys::signal::Signal;
use scheduler::cron::{MAILED, Mail, Mask, NO_MAILER, Report, Request, Session};
use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc;
use std::time::Duration;

/// The pause between rounds of SIGKILL. One round can miss a process that has just been forked.
const KILL_EVERY: Duration = Duration::from_millis(50);

/// A job ends without waiting any longer for `sendmail`. If the mail fails later, the runner retries it after these pauses.
const MAIL_WAIT_MAX: Duration = Duration::from_secs(2);
const RETRY_AFTER_S: [u64; 4] = [10, 60, 600, 3000];

static IS_STOPPING: AtomicBool = AtomicBool::new(false);
static HAS_ENDED: AtomicBool = AtomicBool::new(false);

pub(super) fn run() -> io::Result<i32> {
    nix_process::unistd::setsid()?;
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
        let _ = write_message(&proxy, report);
    };
    let mut shell = Shell::start(&request).inspect_err(|why| {
        finish(&Report { exit: NOT_STARTED, signal: None, note: Some(why.to_string()) })
    })?;
    std::thread::Builder::new().spawn(move || obey(control))?;
    let mut spool = request.mail.as_ref().map(|mail| Spool::new(mail, &request));
    let mut report = shell.wait(&IS_STOPPING, |bytes| {
        spool.iter_mut().for_each(|spool| spool.add(bytes, false));
        send(bytes);
    })?;
    HAS_ENDED.store(true, SeqCst);
    let discarding = shell.discard_output();
    std::thread::scope(|scope| {
        if let Some(spool) = spool.filter(|_| !IS_STOPPING.load(SeqCst)) {
            let (sender, note) = mpsc::sync_channel(0);
            let session = &request.session;
            let _ = std::thread::Builder::new().spawn_scoped(scope, move || spool.send(session, &sender));
            let is_slow = |why| why == mpsc::RecvTimeoutError::Timeout;
            report.note =
                note.recv_timeout(MAIL_WAIT_MAX).unwrap_or_else(|why| is_slow(why).then(|| MAILED.into()));
        }
        finish(&report);
    });
    std::thread::Builder::new()
        .spawn(|| while nix_process::sys::wait::wait() != Err(nix_process::errno::Errno::ECHILD) {})?;
    let _ = discarding?.join();
    Ok(0)
}

/// Passes the signals that the proxy gets on to the job. The death of a proxy that got no SIGTERM means that the node has stopped.
fn obey(mut control: impl Read) {
    while control.read_exact(&mut [0]).is_ok() && !HAS_ENDED.load(SeqCst) {
        IS_STOPPING.store(true, SeqCst);
        signal_descendants(Signal::SIGTERM);
    }
    while IS_STOPPING.load(SeqCst) && !HAS_ENDED.load(SeqCst) {
        signal_descendants(Signal::SIGKILL);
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

    /// Sends the mail, and passes the note for the result to `result`. Without a note, the leader mails any output, with retries.
    fn send(mut self, session: &Session, result: &mpsc::SyncSender<Option<String>>) -> io::Result<()> {
        self.add(&[], true);
        let Some(mut file) = self.file.filter(|_| self.output_bytes > 0) else { return Ok(()) };
        let envelope = Envelope::Output { to: self.mail.to.clone() };
        let mut attempt = || -> io::Result<i32> {
            file.rewind()?;
            Ok(sendmail::send(&self.mail.sendmail, &envelope, Some(session), file.try_clone()?))
        };
        let mut status = attempt()?;
        let note = match status {
            0 => Some(MAILED.into()),
            NOT_STARTED if !session.variables.contains_key("MAILTO") => Some(NO_MAILER.into()),
            _ => None,
        };
        let is_reported = result.send(note).is_ok();
        for seconds in RETRY_AFTER_S {
            // The statuses 64, 65 and 67 of sysexits.h refuse the mail for good.
            if is_reported || matches!(status, 0 | 64 | 65 | 67 | NOT_STARTED) {
                break;
            }
            std::thread::sleep(Duration::from_secs(seconds));
            status = attempt()?;
        }
        Ok(())
    }
}
