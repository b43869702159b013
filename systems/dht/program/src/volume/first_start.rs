//! When the server first starts in a directory with the files of Redis, it loads them or refuses to start.
//!
//! Those files are converted into the first snapshot of the data directory before the server starts, so clients never see partial
//! data. Once the server has run with this data directory, only a [restore](super::restore) loads Redis's files again.

use super::fingerprints::{Comparison, Fingerprints};
use super::header::{Header, Origin};
use super::own_log::OwnLog;
use super::record::Record;
use super::stamp::changed_ns;
use super::verdict::Reason;
use crate::exchange::import::conversion::convert;
use crate::exchange::import::redis_files::{FileSettings, RedisFile};
use cli::process::logs::{self, Level};
use dht::{Config, ExitCause, Replication};
use machine::{Address, NodeId};
use reactor::{ExitError, FirstSnapshot};
use std::net::{SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

/// This variable is set for a node that has found its cluster, and so ignores the files.
const JOINS_VARIABLE: &str = "DHT_JOINS_CLUSTER";

/// The files in which Redis keeps its data.
pub(super) struct RedisFiles<'a> {
    settings: FileSettings<'a>,
    /// The data directory of dht.
    pub(super) data: Option<&'a Path>,
    /// An option can override the `dir` of a redis.conf, so these are the files of the data directory, and then those of `dir`.
    found: Vec<RedisFile>,
}

/// The result of loading Redis's files.
pub(super) struct Converted {
    /// If the server has no data directory, it must recover from this directory.
    pub(super) temporary: Option<TempDir>,
}

impl<'a> RedisFiles<'a> {
    pub(super) fn new(settings: FileSettings<'a>, data: Option<&'a Path>) -> Self {
        let directories = data.into_iter().chain(settings.directory());
        let found = directories.flat_map(|directory| RedisFile::find(directory, settings)).collect();
        Self { settings, data, found }
    }

    /// Loads Redis's files if the server is starting for the first time, and otherwise warns that they are not loaded. A server without a
    /// data directory loads the files at every start-up, as Redis does. Returns `None` if nothing was loaded.
    ///
    /// # Errors
    /// Status 5 if the files cannot be loaded completely, or if Redis has written to the data directory since the first start.
    pub(super) fn load(&self, node: NodeId, config: &Config) -> Result<Option<Converted>, ExitError> {
        if self.found.is_empty() {
            // A server in Redis's place records that it has found nothing, so that it notices files that appear later.
            if let (Some(data), Some(_)) = (self.data, self.settings.redis) {
                self.check_unchanged(data, config)?;
            }
            return Ok(None);
        }
        if config.replication.as_ref().is_some_and(|replication| {
            std::env::var_os(JOINS_VARIABLE).is_some() || !may_create_cluster(replication)
        }) {
            self.warn("a node with --join gets its data from the cluster");
            return Ok(None);
        }
        match self.data {
            Some(data) => Ok(self.load_into(data, node, config)?.then_some(Converted { temporary: None })),
            None if self.settings.directory().is_some_and(|directory| self.has_newer_data(directory)) => {
                self.warn("dht has stored newer data beside it, which it reads only with persistence on");
                Ok(None)
            }
            // A cache stores nothing, so a later start with `appendonly yes` can still load the files.
            None if !self.found.iter().any(RedisFile::is_snapshot) => {
                self.warn("persistence is off");
                Ok(None)
            }
            None => {
                self.warn_of_newer_log();
                let temporary = TempDir::with_prefix("dht-").map_err(|error| {
                    ExitError::unreadable(format!(
                        "cannot create a temporary directory for loading {} (set TMPDIR): {error}",
                        self.found[0].path().display()
                    ))
                })?;
                self.load_into(temporary.path(), node, config)?;
                Ok(Some(Converted { temporary: Some(temporary) }))
            }
        }
    }

    /// If the node has failed because it has found its cluster, removes the converted copy of Redis's files, which no client has
    /// used, and executes the program again to join. Returns any other error.
    pub(super) fn join_instead(&self, error: ExitError, cause: Option<ExitCause>) -> ExitError {
        let Some(data) = self.data.filter(|_| cause == Some(ExitCause::ClusterExists)) else {
            return error;
        };
        let mut words = std::env::args_os();
        let mut again = Command::new("/proc/self/exe");
        again.arg0(words.next().unwrap_or_default()).args(words).env(JOINS_VARIABLE, "1");
        let removed = OwnLog(data).eras().iter().try_for_each(std::fs::remove_dir_all);
        let cause = removed.err().unwrap_or_else(|| again.exec());
        ExitError::unreadable(format!("cannot start again without the data of Redis: {cause}"))
    }

    /// Returns false if the server has already run with the directory `data`.
    fn load_into(&self, data: &Path, node: NodeId, config: &Config) -> Result<bool, ExitError> {
        let begin = || FirstSnapshot::begin(data, node, "dht", dht::LOG_VERSION);
        let Some(snapshot) = begin()? else {
            self.check_unchanged(data, config)?;
            self.warn("dht uses its own data after its first start");
            return Ok(false);
        };
        let file = RedisFile::choose(&self.found, self.settings)?;
        let shown = file.path().display();
        if !config.nodes.is_empty() {
            return Err(ExitError::unreadable(format!(
                "{shown} cannot be loaded, because the keys are divided among several nodes: move the files of Redis \
                 away, and load them with `dht import`"
            )));
        }
        logs::say(Level::Info, &format!("loading the Redis data in {shown}"));
        // The fingerprints are taken first, so that the next start notices a Redis that was still writing.
        let fingerprints = self.fingerprints(data);
        let count = convert(file, self.settings, snapshot, begin, config).map_err(|error| {
            ExitError::unreadable(format!(
                "{}. Nothing was loaded. Correct this and start again, or move the files of Redis away to start without \
                 keys. If the files are intact, `dht import` can then load the keys that dht supports",
                error.sentence
            ))
        })?;
        fingerprints
            .record(data)
            .map_err(|error| ExitError::unreadable(format!("cannot write to {}: {error}", data.display())))?;
        logs::say(Level::Info, &format!("loaded {count} keys from {shown}"));
        Ok(true)
    }

    /// Fails if Redis has written to `data` after dht last did. Each server may then have writes that the other lacks, so the operator
    /// must choose.
    fn check_unchanged(&self, data: &Path, config: &Config) -> Result<(), ExitError> {
        let fingerprints = self.fingerprints(data);
        let never_restores = Reason::of_role(config, false).is_some();
        // This is the case with a file for `dht import`. Unlike the modification time, the change time of a restored backup is recent.
        let has_run_since =
            |path: &Path| path.metadata().is_ok_and(|file| OwnLog(data).was_written_since(changed_ns(&file)));
        match fingerprints.compare(data) {
            Comparison::Unchanged => {}
            // A full disk must not prevent a restart. The next start tries again.
            Comparison::NoRecord => drop(fingerprints.record(data)),
            Comparison::Changed(path) if never_restores || has_run_since(path) => {
                logs::say(Level::Warn, &format!("{} was written after dht's first start", path.display()));
            }
            Comparison::Changed(path) => {
                return Err(ExitError::unreadable(format!(
                    "{} was written after dht's first start, so Redis and dht have different data: to load Redis's \
                     data, move {} away; to keep dht's data, move the files of Redis away",
                    path.display(),
                    data.join("era-*").display()
                )));
            }
        }
        Ok(())
    }

    /// Whether dht has loaded these files of Redis before, and has stored its own data beside them.
    fn has_newer_data(&self, directory: &Path) -> bool {
        let is_dump = |file: &RedisFile| file.is_snapshot() && Header::of(file).origin != Origin::Other;
        matches!(self.fingerprints(directory).compare(directory), Comparison::Unchanged)
            && !OwnLog(directory).eras().is_empty()
            && !self.found.iter().any(is_dump)
    }

    /// Only the files of one directory count, because Redis may go on running in another.
    fn fingerprints(&self, directory: &Path) -> Fingerprints {
        Fingerprints::of(&RedisFile::find(directory, self.settings))
    }

    fn warn_of_newer_log(&self) {
        if let Some(directory) = self.settings.directory()
            && Record::read(directory).is_some_and(|record| record.may_lack_writes(OwnLog(directory)))
        {
            logs::say(
                Level::Warn,
                "the log in era-* may be newer than the dump, but is read only with persistence on",
            );
        }
    }

    /// Dumps are written to the data directory, and restored from there, even if Redis's `dir` is another one.
    pub(super) fn warn_of_other_directory(&self) {
        if let Some((data, other)) = self.data.zip(self.settings.directory())
            && data.canonicalize().ok() != other.canonicalize().ok()
            && let Some(file) = RedisFile::find(other, self.settings).first()
        {
            let (file, data) = (file.path().display(), data.display());
            logs::say(
                Level::Warn,
                &format!("{file} is NOT loaded or updated, because the data directory is {data}"),
            );
        }
    }

    fn warn(&self, reason: &str) {
        let warning = format!(
            "the Redis data in {} is NOT loaded, because {reason}: you can move it away (`dht import` would \
             overwrite current keys with its values)",
            self.found[0].path().display()
        );
        logs::say(Level::Warn, &warning);
    }
}

/// Whether the node has no `--join`, or one that may name the node itself. Such a node must load the files, or its new cluster would be
/// empty. In doubt the answer is true, and [`RedisFiles::join_instead`] corrects it.
fn may_create_cluster(config: &Replication) -> bool {
    let own = config.links;
    // Only an address of this machine can be bound.
    let is_own = |at: SocketAddr| {
        at.ip() == own.ip() || (own.ip().is_unspecified() && UdpSocket::bind((at.ip(), 0)).is_ok())
    };
    let may_be_own = |seed: &Address| match seed {
        Address::Ip(at) => {
            at.port() == own.port() && (config.host.as_deref() == Some(&*at.ip().to_string()) || is_own(*at))
        }
        Address::Name(name, port) => {
            *port == own.port()
                && (config.host.as_ref() == Some(name)
                    || (&**name, *port)
                        .to_socket_addrs()
                        .map_or(config.join.len() > 1, |mut all| all.any(is_own)))
        }
        Address::Unix(_) => false,
    };
    config.join.is_empty() || config.join.iter().any(may_be_own)
}
