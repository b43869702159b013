//! Runs one trial task for `faas doctor` in a real slot, which is a Python process that executes tasks. This module acts as the
//! worker: it starts the zygote (the Python process that forks slots) and sends the task to the slot.

use faas::worker::trial::{self, Passed};
use faas::worker::zygote::{self, PythonInfo, ZygoteEvent};
use faas::worker::{BOOTSTRAP, Config, SOURCE, SOURCE_VARIABLE};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

/// The timeout for each of the two steps. The first step starts Python and imports the `--preload` modules, and the second runs
/// the task.
const STEP_MAX: Duration = Duration::from_secs(60);

/// The maximum number of bytes that are read from the slot.
const RECEIVED_MAX: u64 = 1024 * 1024;

enum Event {
    Zygote(ZygoteEvent),
    /// The zygote closed its output.
    ZygoteEnded,
    /// A slot has connected, so a `SlotEnded` event will follow.
    SlotConnected,
    /// The slot closed its connection after it had sent these bytes.
    SlotEnded(Vec<u8>),
}

/// Runs the trial task. On failure, the error message ends with the last line that Python wrote to standard error.
pub(super) fn run(config: &Config) -> Result<(PythonInfo, Passed), String> {
    let errors = Path::new(&*config.directory).join("errors");
    let (mut child, events) = start(config, &errors).map_err(|error| error.to_string())?;
    let outcome = drive_zygote(config, &mut child, &events);
    // The kernel kills the slot when its zygote dies.
    let _ = child.kill();
    let _ = child.wait();
    let errors = std::fs::read_to_string(errors).unwrap_or_default();
    outcome.map_err(|why| errors.lines().last().map_or_else(|| why.clone(), |last| format!("{why} ({last})")))
}

/// Starts the zygote, a thread that reads its output, and a thread that serves the slot.
fn start(config: &Config, errors: &Path) -> io::Result<(Child, Receiver<Event>)> {
    let listener = UnixListener::bind(trial::launch(config).0)?;
    let mut child = Command::new(&*config.python.program)
        .args(["-c", BOOTSTRAP])
        .env(SOURCE_VARIABLE, SOURCE)
        .current_dir(&*config.directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(File::create(errors)?)
        .spawn()?;
    let output = BufReader::new(child.stdout.take().expect("standard output is piped"));
    let (from_zygote, events) = mpsc::channel();
    let from_slot = from_zygote.clone();
    thread::spawn(move || {
        let parsed = output.lines().map_while(Result::ok).filter_map(|line| zygote::parse_event(&line));
        parsed
            .map(Event::Zygote)
            .chain([Event::ZygoteEnded])
            .try_for_each(|event| from_zygote.send(event))
            .ok()
    });
    thread::spawn(move || {
        let (mut slot, _) = listener.accept().ok()?;
        from_slot.send(Event::SlotConnected).ok()?;
        // A slot exits when its input is closed. I/O errors can be ignored, because `trial::check` then reports that the
        // received output is incomplete.
        let _ = slot.write_all(&trial::request()).and_then(|()| slot.shutdown(Shutdown::Write));
        let mut received = Vec::new();
        let _ = slot.take(RECEIVED_MAX).read_to_end(&mut received);
        from_slot.send(Event::SlotEnded(received)).ok()
    });
    Ok((child, events))
}

fn drive_zygote(
    config: &Config,
    child: &mut Child,
    events: &Receiver<Event>,
) -> Result<(PythonInfo, Passed), String> {
    let input = child.stdin.as_mut().expect("standard input is piped");
    let mut send =
        |line: String| input.write_all(line.as_bytes()).map_err(|_| "Python ended early".to_owned());
    send(zygote::settings(config))?;
    let mut facts = PythonInfo::default();
    let mut is_connected = false;
    loop {
        match events
            .recv_timeout(STEP_MAX)
            .map_err(|_| format!("Python did not respond within {STEP_MAX:?}"))?
        {
            Event::Zygote(ZygoteEvent::Ready(ready)) => {
                facts = ready;
                send(trial::launch(config).1)?;
            }
            Event::Zygote(ZygoteEvent::Failed(why) | ZygoteEvent::Unstarted(_, why)) => {
                return Err(why.into());
            }
            Event::Zygote(ZygoteEvent::Gone(_)) if !is_connected => {
                return Err("the slot did not start".into());
            }
            Event::Zygote(ZygoteEvent::Gone(_) | ZygoteEvent::Ended(..)) => {}
            Event::ZygoteEnded => return Err("Python ended early".into()),
            Event::SlotConnected => is_connected = true,
            Event::SlotEnded(received) => return trial::check(&received).map(|passed| (facts, passed)),
        }
    }
}
