//! `faas worker --app`: imports the application once before the worker starts, to learn its tasks and to report a broken deployment.

use super::{SLOTS_MAX, Worker};
use cli::process::logs::{self, Level};
use faas::worker::{App, BOOTSTRAP, Config, DEFAULT_QUEUE, SOURCE, SOURCE_VARIABLE, Schedules};
use reactor::ExitError;
use std::collections::BTreeSet;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

/// Returns the queues that a worker serves. `None` stands for the tasks without a queue.
fn queues<'a>(cli: &'a Worker, configured: &'a [String]) -> Vec<Option<&'a str>> {
    let chosen = if cli.queues.is_empty() { configured } else { &cli.queues };
    let has_default = chosen.is_empty() || chosen.iter().any(|queue| queue == DEFAULT_QUEUE);
    let named: BTreeSet<&str> = cli.label.iter().chain(chosen).map(String::as_str).collect();
    named.into_iter().map(Some).chain(has_default.then_some(None)).collect()
}

/// Changes the configuration of an ordinary worker to that of a worker for the application at `target`.
pub(super) fn configure(config: &mut Config, target: &str, cli: &Worker) -> Result<(), ExitError> {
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
        log_level: match cli.log_level {
            Level::Error => "ERROR",
            Level::Warn => "WARNING",
            Level::Info => "INFO",
            Level::Debug => "DEBUG",
        },
        schedules: Schedules::default(),
    };
    let description = describe(&app, config).map_err(|error| failure(error.to_string()))?;
    let settings = App::settings(&description);
    config.labels = App::labels(&description, &queues(cli, &settings.queues)).map_err(failure)?;
    config.slots = cli.slots.0.or(settings.concurrency.map(u16::from)).unwrap_or(1).min(SLOTS_MAX);
    config.tasks_per_process_max = cli.max_tasks_per_child.or(settings.max_tasks_per_child);
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    app.schedules = Schedules::parse(&description, now_ms).map_err(failure)?;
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
