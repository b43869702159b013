//! Keeps the definitions of `scheduler cron` equal to its crontab.
//!
//! The file is polled by its path. Unlike inotify, that works for every way of replacing it, such as the swap of a link by Kubernetes, and
//! on every file system.

use super::apply::conflicts::{commands, stored_files};
use super::crontab::supercronic::{Crontab, Entry, Policy, When};
use super::report::{items, text};
use super::text_file::read_crontab;
use super::{RequestError, Server, item_path, set_file_paused};
use cli::process::logs::{self, Level};
use reactor::ExitError;
use scheduler::cron::FOREGROUND_FILE;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use web::client::ClientRequest;

/// A change is applied when two reads at this interval agree, because the file may be half written.
const READ_EVERY: Duration = Duration::from_millis(500);

/// The reason why the latest version of the file is not in effect.
static REFUSAL: Mutex<Option<String>> = Mutex::new(None);

pub(crate) struct FollowedCrontab {
    path: PathBuf,
    policy: Policy,
    /// The last text that was parsed, or the reason why the file could not be read.
    seen: Result<String, String>,
    /// The last valid version.
    crontab: Crontab,
}

impl FollowedCrontab {
    pub(crate) fn open(path: PathBuf, may_overlap: bool, drain_timeout: Duration) -> Result<Self, ExitError> {
        let text = read_crontab(&path)?;
        let crontab = parse(&path, &text).map_err(ExitError::misuse)?;
        Ok(Self { path, policy: Policy { may_overlap, drain_timeout }, seen: Ok(text), crontab })
    }

    /// Returns a sentence for `scheduler status` while the file is invalid or missing.
    pub(crate) fn problem() -> Option<String> {
        REFUSAL.lock().unwrap_or_else(PoisonError::into_inner).clone()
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
                logs::say(Level::Warn, &format!("cannot start {}: {}", entry.name, error.exit));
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
                set_refusal(Some(&error.sentence));
            }
        }
    }

    /// Reads the file, and returns whether it has a new valid version. Each invalid version is reported once.
    fn refresh(&mut self) -> bool {
        let read = || read_crontab(&self.path).map_err(|error| error.sentence);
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
        set_refusal(parsed.as_ref().err().map(String::as_str));
        parsed.map(|crontab| self.crontab = crontab).is_ok()
    }

    fn store(&mut self, server: &Server) -> Result<(), RequestError> {
        let path = item_path("definitions", Some(FOREGROUND_FILE))?;
        if stored_files(server)?.iter().any(|file| file["name"] == FOREGROUND_FILE) {
            self.crontab.keep_names(&server.get(&path)?);
        }
        let request = ClientRequest::put(path).json(&self.crontab.definitions(self.policy));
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
    fn pause_imports(&self, server: &Server) -> Result<(), RequestError> {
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
    // A file is empty while `generate > crontab` runs. Applying it would delete the history, and forget which jobs are running.
    if text.trim().is_empty() {
        return Err(format!("{} is empty (to run no jobs, write a comment into it)", path.display()));
    }
    let located = |line, message: &str| format!("{} (line {line}): {message}", path.display());
    let crontab = Crontab::parse(text).map_err(|(line, why)| located(line, &why))?;
    crontab.warnings.iter().for_each(|(line, warning)| logs::say(Level::Warn, &located(*line, warning)));
    Ok(crontab)
}

/// Logs why the file was refused, and keeps the reason until the next call.
fn set_refusal(why: Option<&str>) {
    let sentence = why.map(|why| format!("{why}; the previous jobs stay scheduled"));
    REFUSAL.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&sentence);
    if let Some(sentence) = sentence {
        logs::say(Level::Error, &sentence);
    }
}

/// Repeats a request until the node accepts it, or refuses it with a status 4xx. Each new cause of a failure is logged.
fn retry(mut request: impl FnMut() -> Result<(), RequestError>) -> Result<(), ExitError> {
    let mut logged = String::new();
    loop {
        match request() {
            Err(RequestError { exit: error, http_status: None | Some(..400 | 500..), .. }) => {
                if error.sentence != logged {
                    logs::say(Level::Warn, &format!("cannot store the crontab yet: {}", error.sentence));
                    logged = error.sentence;
                }
                std::thread::sleep(READ_EVERY);
            }
            result => return Ok(result?),
        }
    }
}
