//! `faas worker --app`: imports the application once before the worker starts, to learn its tasks and to report a broken deployment.

use cli::process::logs::{self, Level};
use faas::worker::{App, BOOTSTRAP, Config, SOURCE, SOURCE_VARIABLE, Schedule};
use reactor::ExitError;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

/// The queue in which Celery puts the tasks that name none.
const DEFAULT_QUEUE: &str = "celery";

/// Returns the queues that a worker serves, given its `--label` and `--queues`. `None` stands for the tasks without a queue.
pub(super) fn queues<'a>(labels: &'a [String], only: &'a [String]) -> Vec<Option<&'a str>> {
    let has_default = only.is_empty() || only.iter().any(|queue| queue == DEFAULT_QUEUE);
    labels.iter().chain(only).map(|queue| Some(queue.as_str())).chain(has_default.then_some(None)).collect()
}

/// Changes the configuration of an ordinary worker to that of a worker for the application at `target`.
pub(super) fn configure(config: &mut Config, target: &str, queues: &[Option<&str>]) -> Result<(), ExitError> {
    if config.token.is_empty() {
        return Err(ExitError::misuse(
            "--app runs tasks without a sandbox, so the worker and its service need --auth-file",
        ));
    }
    let failure = |why| ExitError::machine(format!("--app {target}: {why}"));
    let directory = std::env::current_dir()
        .map_err(|error| failure(format!("the working directory is unusable: {error}")))?;
    let mut app = App {
        target: target.into(),
        directory: directory.to_string_lossy().into(),
        env: environment(),
        schedules: Vec::new(),
    };
    let description = describe(&app, config).map_err(|error| failure(error.to_string()))?;
    config.labels = App::labels(&description, queues).map_err(failure)?;
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    app.schedules = Schedule::parse_all(&description, now_ms).map_err(failure)?;
    config.app = Some(app);
    // The limits are not applied, so the message about a crash must not name them.
    let limits = &mut config.sandbox.limits;
    (limits.memory, limits.file_size, limits.cpu) = (0, 0, Duration::ZERO);
    Ok(())
}

fn environment() -> Vec<(Box<str>, Box<str>)> {
    let mut variables = Vec::new();
    for (name, value) in std::env::vars_os() {
        if let (Some(name), Some(value)) = (name.to_str(), value.to_str()) {
            variables.push((name.into(), value.into()));
        } else {
            logs::say(
                Level::Warn,
                &format!("tasks do not get the variable {}, which is not UTF-8", name.display()),
            );
        }
    }
    variables
}

/// Returns the first line of the zygote's output. A traceback goes to this process's standard error.
fn describe(app: &App, config: &Config) -> io::Result<String> {
    let mut child = Command::new(&*config.python.program)
        .args(["-c", BOOTSTRAP])
        .env(SOURCE_VARIABLE, SOURCE)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    child
        .stdin
        .take()
        .expect("standard input is piped")
        .write_all(app.description_request(config).as_bytes())?;
    // The output is not read to its end, because the application may have forked a process that keeps the pipe open.
    let line = BufReader::new(child.stdout.take().expect("standard output is piped")).lines().next();
    child.wait()?;
    Ok(line.transpose()?.unwrap_or_default())
}
