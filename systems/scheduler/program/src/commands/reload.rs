//! Keeps the definitions of `scheduler cron` equal to its crontab.
//!
//! The file is polled by its path. Unlike inotify, that works for every way of replacing it, such as the swap of a link by Kubernetes, and
//! on every file system.

use super::apply::conflicts::{commands, stored_files};
use super::crontab::supercronic::{Crontab, Entry, When};
use super::report::{items, text};
use super::submit::read_text;
use super::{Server, item_path, set_file_paused};
use cli::process::logs::{self, Level};
use reactor::ExitError;
use scheduler::cron::FOREGROUND_FILE;
use std::path::{Path, PathBuf};
use std::time::Duration;
use web::client::ClientRequest;

/// A change is applied when two reads at this interval agree, because the file may be half written.
const READ_EVERY: Duration = Duration::from_millis(500);

pub(crate) struct FollowedCrontab {
    path: PathBuf,
    may_overlap: bool,
    /// The last text that was parsed, or the reason why the file could not be read.
    seen: Result<String, String>,
    /// The last valid version.
    crontab: Crontab,
}

impl FollowedCrontab {
    pub(crate) fn open(path: PathBuf, may_overlap: bool) -> Result<Self, ExitError> {
        let text = read_text(&path)?;
        let crontab = parse(&path, &text).map_err(ExitError::misuse)?;
        Ok(Self { path, may_overlap, seen: Ok(text), crontab })
    }

    /// Returns a line for each job.
    pub(crate) fn listing(&self) -> impl Iterator<Item = String> {
        self.crontab.entries.iter().map(|entry| format!("{} {}\n", self.describe(entry), entry.command))
    }

    /// The command is left out, because it may contain a password.
    fn describe(&self, entry: &Entry) -> String {
        format!("{}: {} ({})", entry.name, entry.times, self.crontab.timezone)
    }

    /// Stores the crontab, calls `on_loaded`, and then follows the file. Fails only if the node refuses the first version.
    pub(crate) fn follow(mut self, server: &Server, on_loaded: impl FnOnce()) -> Result<(), ExitError> {
        // A pipe can be read only once.
        let can_change = self.path.is_file();
        if can_change {
            // This process may have waited long for its data directory.
            self.refresh();
        }
        retry(|| self.store(server))?;
        retry(|| self.pause_imports(server))?;
        on_loaded();
        for entry in self.crontab.entries.iter().filter(|entry| entry.when == When::Start) {
            if let Err(error) =
                server.json(ClientRequest::post(format!("/api/v1/run/{FOREGROUND_FILE}:{}", entry.name)))
            {
                logs::say(Level::Warn, &format!("cannot start {}: {}", entry.name, error.sentence));
            }
        }
        if !can_change {
            return Ok(());
        }
        loop {
            std::thread::sleep(READ_EVERY);
            if self.refresh()
                && let Err(error) = retry(|| self.store(server))
            {
                report_refusal(&error.sentence);
            }
        }
    }

    /// Reads the file, and returns whether it has a new valid version. Each invalid version is reported once.
    fn refresh(&mut self) -> bool {
        let read = || read_text(&self.path).map_err(|error| error.sentence);
        let current = read();
        if current == self.seen {
            return false;
        }
        std::thread::sleep(READ_EVERY);
        if read() != current {
            return false;
        }
        self.seen.clone_from(&current);
        let parsed = current.and_then(|text| parse(&self.path, &text));
        parsed.map(|crontab| self.crontab = crontab).inspect_err(|why| report_refusal(why)).is_ok()
    }

    fn store(&self, server: &Server) -> Result<(), ExitError> {
        let body = self.crontab.definitions(self.may_overlap);
        let request = ClientRequest::put(item_path("definitions", Some(FOREGROUND_FILE))?).json(&body);
        // With a full disk, the node refuses even an unchanged file, but can still run its jobs.
        if !items(&server.json(request.clone().query("dry_run", 1))?["changes"]).is_empty() {
            server.json(request)?;
        }
        logs::say(
            Level::Info,
            &format!("loaded {}, jobs: {}", self.path.display(), self.crontab.entries.len()),
        );
        for entry in &self.crontab.entries {
            logs::say(Level::Info, &format!("scheduled {}", self.describe(entry)));
        }
        Ok(())
    }

    /// Pauses earlier imports of the crontab, which a volume of `scheduler serve` may hold. Their jobs would otherwise run twice.
    fn pause_imports(&self, server: &Server) -> Result<(), ExitError> {
        for name in stored_files(server)?
            .iter()
            .map(|file| text(&file["name"]))
            .filter(|name| name != FOREGROUND_FILE)
        {
            let file = server.get(&item_path("definitions", Some(&name))?)?;
            let imported = commands(&file);
            if self.crontab.entries.iter().any(|entry| imported.contains(&*entry.command)) {
                set_file_paused(server, &name, true)?;
                let advice = format!("remove it with `scheduler definitions delete {name}`");
                logs::say(
                    Level::Warn,
                    &format!("{name} is paused, because it has commands of this crontab; {advice}"),
                );
            }
        }
        Ok(())
    }
}

fn parse(path: &Path, text: &str) -> Result<Crontab, String> {
    let located = |line, message: &str| format!("{} (line {line}): {message}", path.display());
    let crontab = Crontab::parse(text).map_err(|(line, why)| located(line, &why))?;
    crontab.warnings.iter().for_each(|(line, warning)| logs::say(Level::Warn, &located(*line, warning)));
    Ok(crontab)
}

fn report_refusal(why: &str) {
    logs::say(Level::Error, &format!("{why}; the previous jobs stay scheduled"));
}

/// Repeats a request until the node accepts it, or refuses it with a status 4xx. Each new cause of a failure is logged.
fn retry(request: impl Fn() -> Result<(), ExitError>) -> Result<(), ExitError> {
    let mut logged = String::new();
    loop {
        match request() {
            Err(error) if !(error.status == 1 && error.sentence.starts_with('4')) => {
                if error.sentence != logged {
                    logs::say(Level::Warn, &format!("cannot store the crontab yet: {}", error.sentence));
                    logged = error.sentence;
                }
                std::thread::sleep(READ_EVERY);
            }
            result => return result,
        }
    }
}
