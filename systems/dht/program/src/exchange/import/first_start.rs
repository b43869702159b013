//! When the server first starts with a redis.conf, it loads the files that Redis would load.
//!
//! Those files are converted into the first snapshot of the data directory before the server starts, so clients never see partial
//! data. Redis's files are not modified. Once the server has run with this data directory, Redis's files are never loaded again.

use super::input::{self, InputFile};
use super::report::Report;
use super::source::Source;
use cli::process::logs::{self, Level};
use dht::Config;
use dht::import::SnapshotWriter;
use machine::NodeId;
use reactor::{ExitError, FirstSnapshot};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, SyncSender};
use std::thread;
use tempfile::TempDir;

/// The most parts of the snapshot that wait to be written.
const QUEUED_PARTS_MAX: usize = 64;

/// The files in which Redis keeps its data.
pub(crate) struct RedisFiles<'a> {
    /// The settings of the redis.conf, as lines of `NAME VALUE`. It is `None` if the server has no redis.conf.
    settings: Option<&'a str>,
    /// The data directory of dht.
    data: Option<&'a Path>,
}

/// The result of loading Redis's files.
pub(crate) struct Converted {
    /// If the server has no data directory, it must recover from this directory.
    pub(crate) temporary: Option<TempDir>,
}

impl<'a> RedisFiles<'a> {
    pub(crate) fn new(settings: Option<&'a str>, data: Option<&'a Path>) -> Self {
        Self { settings, data }
    }

    /// Loads Redis's files if the server is starting for the first time, and otherwise warns that they are not loaded.
    ///
    /// A server without a data directory loads the files at every start-up, as Redis does. If `joins` is true, nothing is loaded,
    /// because the node gets its data from the cluster that it joins. Returns `None` if nothing was loaded.
    pub(crate) fn load(
        &self,
        node: NodeId,
        config: &Config,
        joins: bool,
    ) -> Result<Option<Converted>, ExitError> {
        let Some(path) =
            self.current().filter(|_| self.settings.is_some() && config.nodes.is_empty() && !joins)
        else {
            self.warn(match self.settings {
                _ if joins => "a node with --join gets its data from the cluster",
                None => "the server has no redis.conf",
                Some(_) if config.nodes.is_empty() => "Redis would not load it with this value of appendonly",
                Some(_) => "the keys are divided among several nodes",
            });
            return Ok(None);
        };
        let no_directory = |error| {
            ExitError::unreadable(format!("cannot create a temporary directory (set TMPDIR): {error}"))
        };
        let temporary =
            self.data.is_none().then(|| TempDir::with_prefix("dht-")).transpose().map_err(no_directory)?;
        let data =
            self.data.or(temporary.as_ref().map(TempDir::path)).expect("there is one of the two directories");
        let begin = || FirstSnapshot::begin(data, node, "dht", dht::LOG_VERSION);
        let Some(snapshot) = begin()? else {
            self.warn("dht has already run with this data directory");
            return Ok(None);
        };
        let shown = path.display();
        logs::say(Level::Info, &format!("loading the Redis data in {shown}"));
        let count = self.convert(&path, snapshot, begin, config).map_err(|error| {
            ExitError::unreadable(format!(
                "{}. Nothing was loaded. Correct this and start again, or move the files of Redis away to start without \
                 keys. If the files are intact, `dht import` can then load the keys that dht supports",
                error.sentence
            ))
        })?;
        logs::say(Level::Info, &format!("loaded {count} keys from {shown}, which is left unchanged"));
        Ok(Some(Converted { temporary }))
    }

    /// Writes the snapshot, and returns the number of its keys. `begin` begins the snapshot again.
    fn convert(
        &self,
        path: &Path,
        mut snapshot: FirstSnapshot,
        begin: impl Fn() -> Result<Option<FirstSnapshot>, ExitError>,
        config: &Config,
    ) -> Result<u64, ExitError> {
        // Nearly every dump has only keys and is intact, so it is first converted in one pass. The general way then reports any problem.
        if !self.is("appendonly", "yes") {
            let source = Source::OnlyKeys(self.open(path)?);
            if let Ok(count) = Self::write(source, path, snapshot, Report::silent(), config) {
                return Ok(count);
            }
            snapshot = begin()?
                .ok_or_else(|| ExitError::unreadable("another process has used the data directory"))?;
        }
        let mut report = Report::logged();
        let truncation_hint =
            self.is("aof-load-truncated", "no").then_some("`aof-load-truncated yes` loads the complete part");
        let source = Source::verify(self.open(path)?, truncation_hint, &mut report)?;
        Self::write(source, path, snapshot, report, config)
    }

    /// Encodes the keys on this thread, and writes them on another.
    fn write(
        source: Source,
        path: &Path,
        mut snapshot: FirstSnapshot,
        report: Report,
        config: &Config,
    ) -> Result<u64, ExitError> {
        let (parts, received) = mpsc::sync_channel::<Vec<u8>>(QUEUED_PARTS_MAX);
        let (count, written) = thread::scope(|scope| {
            let writing = scope.spawn(|| received.into_iter().try_for_each(|part| snapshot.write(&part)));
            (Self::encode(source, path, parts, report, config), writing.join())
        });
        written.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        count.and_then(|count| snapshot.commit().map(|()| count))
    }

    fn encode(
        source: Source,
        path: &Path,
        parts: SyncSender<Vec<u8>>,
        mut report: Report,
        config: &Config,
    ) -> Result<u64, ExitError> {
        let mut writer = SnapshotWriter::default();
        source.libraries().iter().for_each(|library| writer.add_library(library));
        // The writing thread stops only because of an error, which replaces this one.
        let send = |part: &[u8]| {
            parts.send(part.to_vec()).map_err(|_| ExitError::unreadable("the snapshot was not written"))
        };
        let mut written = Ok(());
        source.each_key(|loaded| {
            match report.count_if_missing(loaded) {
                Some(key) if key.database >= config.limits.databases.into() => {
                    report.leave_out(key.name(), &format!("keys of database {}", key.database));
                }
                Some(key) if key.name().len() > config.limits.key_max => {
                    report.leave_out(key.name(), "keys whose name is too long")
                }
                Some(key) => {
                    report.imported += 1;
                    writer.add(&key, |part| written = send(part));
                }
                None => {}
            }
            written.clone()
        })?;
        let problems = report.problems();
        if !problems.is_empty() {
            let sentence = format!(
                "dht cannot hold all data of {}: it read {} keys{problems}",
                path.display(),
                report.imported
            );
            return Err(ExitError::unreadable(sentence));
        }
        writer.flush(|part| written = send(part));
        written.map(|()| report.imported)
    }

    fn open(&self, path: &Path) -> Result<Vec<InputFile>, ExitError> {
        if path.extension().is_some_and(|extension| extension == "manifest") {
            return input::read_manifest(path)?.iter().map(|part| input::open_file(part)).collect();
        }
        match input::open_file(path)? {
            // An empty snapshot is an error. An empty append-only file is valid, because it stays empty until the first write.
            file if file.length == 0 && !self.is("appendonly", "yes") => {
                Err(ExitError::unreadable(format!("{} is empty", file.name)))
            }
            file => Ok(vec![file]),
        }
    }

    /// Returns the file that Redis would load, if it exists.
    fn current(&self) -> Option<PathBuf> {
        let [snapshot, logs @ ..] = self.names();
        if self.is("appendonly", "yes") { self.find(&logs).next() } else { self.find(&[snapshot]).next() }
    }

    /// Returns the paths of the snapshot and of the manifest, followed by the two possible paths of Redis 6's single append-only file. That
    /// file has a second path because Redis 7 moves it into the directory of the manifest.
    fn names(&self) -> [PathBuf; 4] {
        let directory = Path::new(self.get("appenddirname").unwrap_or("appendonlydir"));
        let log = self.get("appendfilename").unwrap_or("appendonly.aof");
        let snapshot = self.get("dbfilename").unwrap_or("dump.rdb");
        [snapshot.into(), directory.join(format!("{log}.manifest")), log.into(), directory.join(log)]
    }

    /// Returns the paths of the files in `names` that exist. A command-line option can override the `dir` of the redis.conf, so
    /// both that `dir` and dht's data directory are searched.
    fn find<'s>(&'s self, names: &'s [PathBuf]) -> impl Iterator<Item = PathBuf> + 's {
        let configured = self.settings.map(|_| Path::new(self.get("dir").unwrap_or(".")));
        let paths = self
            .data
            .into_iter()
            .chain(configured)
            .flat_map(move |directory| names.iter().map(|name| directory.join(name)));
        // A file that cannot be examined counts as present, so that reading it reports the reason.
        paths.filter(|path| path.try_exists().unwrap_or(true))
    }

    fn warn(&self, reason: &str) {
        if let Some(path) = self.current().or_else(|| self.find(&self.names()).next()) {
            let path = path.display();
            let warning = format!(
                "the Redis data in {path} is NOT loaded, because {reason}: move it away, and if you still need its keys, load \
                 them with `dht import`"
            );
            logs::say(Level::Warn, &warning);
        }
    }

    fn get(&self, name: &str) -> Option<&'a str> {
        self.settings?.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
    }

    fn is(&self, name: &str, value: &str) -> bool {
        self.get(name).is_some_and(|found| found.eq_ignore_ascii_case(value))
    }
}
