//! Runs `sendmail` so that it can deliver in a background process, and can use its setuid or setgid bit.
//!
//! The sandbox of the packaged unit disables those bits. The package therefore has a *relay*: a socket for which systemd starts a process
//! outside the sandbox. The relay reads an [`Envelope`] and a mail, and replies with the exit status of `sendmail`.

use super::{NOT_STARTED, duplicate, read_message, session, write_message};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, geteuid};
use scheduler::cron::{Session, is_plain_address};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const RELAY_SOCKET: &str = "/run/ringwise-scheduler-mail.socket";

/// The `sendmail` of a notification is killed after this long, which is before the node would kill the notifier.
const NOTIFICATION_TIMEOUT: Duration = Duration::from_secs(110);
/// An SMTP server may take ten minutes to confirm a mail (RFC 5321). An earlier retry could deliver the output twice.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The bounds of the pause between checks for the exit of `sendmail`.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Mail servers refuse more output than this. The leader then mails the output's beginning and end.
pub(super) const MAIL_BYTES_MAX: usize = 64 << 20;

/// Exit statuses from sysexits.h.
const USAGE: i32 = 64;
pub(super) const UNKNOWN_USER: i32 = 67;
pub(super) const UNKNOWN_HOST: i32 = 68;
pub(super) const TEMPORARY_FAILURE: i32 = 75;

#[derive(Serialize, Deserialize)]
pub(super) enum Envelope {
    /// The output of a job, which is sent with the same arguments as under cron.
    Output { to: String },
    /// A mail from the leader, whose header has the recipients.
    Notification { from: Option<String> },
}

impl Envelope {
    fn timeout(&self) -> Duration {
        match self {
            Self::Output { .. } => OUTPUT_TIMEOUT,
            Self::Notification { .. } => NOTIFICATION_TIMEOUT,
        }
    }

    fn arguments(&self) -> Option<Vec<&str>> {
        match self {
            Self::Output { to } => {
                is_plain_address(to).then(|| vec!["-FCronDaemon", "-i", "-B8BITMIME", "-oem", to])
            }
            Self::Notification { from: Some(from) } if !from.starts_with('-') => {
                Some(vec!["-i", "-odi", "-t", "-f", from])
            }
            Self::Notification { .. } => Some(vec!["-i", "-odi", "-t"]),
        }
    }
}

pub(crate) fn find_sendmail() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/usr/lib".into()]);
    directories.map(|directory| directory.join("sendmail")).find(|file| file.is_file())
}

/// Returns the relay's socket if it belongs to this user. The relay cannot see the user's home, so it is not used with a private
/// configuration of msmtp, which works inside the sandbox.
pub(crate) fn packaged_relay() -> Option<PathBuf> {
    let is_own = std::fs::metadata(RELAY_SOCKET).is_ok_and(|socket| socket.uid() == geteuid().as_raw());
    let has_own_mailer =
        std::env::var_os("HOME").is_some_and(|home| Path::new(&home).join(".msmtprc").exists());
    (is_own && !has_own_mailer).then(|| RELAY_SOCKET.into())
}

pub(super) fn run_notifier(sendmail: &str, from: Option<String>) -> io::Result<i32> {
    rustix::process::umask(session::UMASK);
    Ok(send(sendmail, &Envelope::Notification { from }, None, duplicate(io::stdin())?))
}

pub(super) fn run_relay() -> io::Result<i32> {
    let client: UnixStream = duplicate(io::stdin())?;
    let mut input = BufReader::new(&client);
    let envelope = read_message(&mut input)?;
    // Exim takes a socket as its input for a sign that inetd has started it.
    let mut mail = tempfile::tempfile()?;
    io::copy(&mut io::Read::take(input, 2 * MAIL_BYTES_MAX as u64), &mut mail)?;
    io::Seek::rewind(&mut mail)?;
    let sendmail = find_sendmail();
    let status = sendmail.map_or(NOT_STARTED, |path| send(&path.to_string_lossy(), &envelope, None, mail));
    write_message(&client, &status).map(|()| 0)
}

/// Sends a mail, and returns the exit status of `sendmail`, which is [`NOT_STARTED`] if there is no such program.
pub(super) fn send(sendmail: &str, envelope: &Envelope, session: Option<&Session>, mail: File) -> i32 {
    let Some(arguments) = envelope.arguments() else { return USAGE };
    if sendmail == RELAY_SOCKET {
        return send_to_relay(envelope, mail).unwrap_or(TEMPORARY_FAILURE);
    }
    match start(sendmail, &arguments, session, mail).and_then(|child| wait(child, envelope.timeout())) {
        // The program exists, but the job's user cannot run it.
        Ok(NOT_STARTED) if Path::new(sendmail).exists() => TEMPORARY_FAILURE,
        Ok(status) => status,
        Err(why) if why.kind() == io::ErrorKind::NotFound => NOT_STARTED,
        Err(_) => TEMPORARY_FAILURE,
    }
}

fn start(path: &str, arguments: &[&str], session: Option<&Session>, mail: File) -> io::Result<Child> {
    match session {
        Some(session) => {
            // The job's other variables, such as its secrets, are not meant for the mailer.
            let mut session = Session { directory: Some("/".into()), ..session.clone() };
            session.variables.retain(|name, _| name == "HOME");
            session.variables.insert("PATH".into(), "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin".into());
            session::command(&session, path, arguments)?.stdin(mail).stderr(Stdio::null()).spawn()
        }
        // The supervisor kills the notifier's own process group when the notifier exits.
        None => Command::new(path).args(arguments).process_group(0).stdin(mail).spawn(),
    }
}

fn wait(mut child: Child, timeout: Duration) -> io::Result<i32> {
    let began = Instant::now();
    while began.elapsed() < timeout {
        if let Some(status) = child.try_wait()? {
            return Ok(status.code().unwrap_or(TEMPORARY_FAILURE));
        }
        std::thread::sleep((began.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX));
    }
    killpg(Pid::from_raw(child.id().cast_signed()), Signal::SIGKILL)?;
    Ok(TEMPORARY_FAILURE)
}

fn send_to_relay(envelope: &Envelope, mut mail: File) -> io::Result<i32> {
    let mut relay = UnixStream::connect(RELAY_SOCKET)?;
    relay.set_read_timeout(Some(envelope.timeout()))?;
    relay.set_write_timeout(Some(envelope.timeout()))?;
    write_message(&relay, envelope)?;
    io::copy(&mut mail, &mut relay)?;
    relay.shutdown(std::net::Shutdown::Write)?;
    read_message(&mut BufReader::new(relay))
}
