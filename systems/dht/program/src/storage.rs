//! Chooses the data directory and the durability of `dht serve`.
//!
//! A server loses no acknowledged write unless its options ask for less. Without `--data`, it therefore has a default directory. The name
//! of that directory must be the same after a restart, and must differ among the servers of one user.

use crate::exchange::import::redis_files::FileSettings;
use crate::static_nodes::This;
use cli::options::{self, Common};
use cli::process::logs::{self, Level};
use dht::Durability;
use reactor::ExitError;
use rustix::fs::Access;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{self, Path, PathBuf};

const REMEDIES: &str = "choose a data directory with --data DIR, or store nothing with --durability memory";

/// The place at which clients find a server again after its restart.
#[derive(Clone, Copy)]
pub(super) enum Endpoint<'a> {
    StaticNode(&'a This),
    Port(IpAddr, u16),
    Socket(&'a Path),
}

impl Endpoint<'_> {
    /// Returns the name of the default directory. The names are a stored format: a server with another name starts without its keys.
    fn directory_name(self) -> String {
        match self {
            Self::StaticNode(this) => format!("node-{}-port-{}", this.id.0, this.node().frame.port()),
            // The further loopback addresses exist to run several servers on one port. Any other address is left out, because a server
            // must keep its keys when it is opened to the network, or when its machine gets a new address.
            Self::Port(IpAddr::V4(ip), port) if ip.is_loopback() && ip != Ipv4Addr::LOCALHOST => {
                format!("port-{port}-on-{ip}")
            }
            Self::Port(_, port) => format!("port-{port}"),
            Self::Socket(path) => {
                let hash = dht::rdb::crc64(0, absolute(path).as_os_str().as_encoded_bytes()) as u32;
                format!("socket-{:.32}-{hash:08x}", path.file_stem().unwrap_or_default().to_string_lossy())
            }
        }
    }
}

pub(super) struct Storage {
    pub(super) directory: Option<PathBuf>,
    pub(super) durability: Durability,
    /// Whether the user has left the choice of the directory to the server.
    is_default: bool,
}

impl Storage {
    /// Makes the choice without touching the disk. `chosen` is the durability that the options demand, if any. `endpoint` is `None` if the
    /// server picks a free port.
    ///
    /// # Errors
    /// Status 2 if the durability needs a directory and there is none.
    pub(super) fn choose(
        common: &Common,
        chosen: Option<Durability>,
        settings: FileSettings<'_>,
        endpoint: Option<Endpoint<'_>>,
    ) -> Result<Self, ExitError> {
        let directory = match (&common.data, chosen, endpoint) {
            (Some(data), ..) => Some(data.clone()),
            (None, Some(Durability::Memory), _) | (None, None, None) => None,
            (None, Some(_), None) => {
                return Err(ExitError::misuse(
                    "with --port 0, --durability write, batch and sync need a data directory: set one with --data DIR".to_owned(),
                ));
            }
            (None, _, Some(endpoint)) => Some(default_directory(common, settings, endpoint)?),
        };
        let durability = match directory {
            Some(_) => chosen.unwrap_or(default_durability(settings)),
            None => Durability::Memory,
        };
        Ok(Self { directory, durability, is_default: common.data.is_none() })
    }

    /// Creates a default directory, and logs the choice.
    ///
    /// # Errors
    /// Status 5 if the default directory cannot be written, or if another server is using it.
    pub(super) fn prepare(&self) -> Result<(), ExitError> {
        if let Some(directory) = self.directory.as_deref().filter(|_| self.is_default) {
            check_usable(directory).map_err(|error| ExitError {
                sentence: format!("{}; or {REMEDIES}", error.sentence),
                ..error
            })?;
        }
        let durability = self.durability.name();
        let sentence = match self.shown_directory() {
            Some(directory) => {
                format!("the data directory is {directory}, and the durability is {durability}")
            }
            None => format!(
                "there is no data directory, and the durability is {durability}: writes are not stored"
            ),
        };
        logs::say(Level::Info, &sentence);
        Ok(())
    }

    /// Returns the absolute path of the directory.
    pub(super) fn shown_directory(&self) -> Option<String> {
        self.directory.as_deref().map(|directory| absolute(directory).display().to_string())
    }
}

/// Returns the durability of a replicated node, which is always `sync`.
///
/// # Errors
/// Status 2 if `--durability` asks for less.
pub(super) fn replicated_durability(
    chosen: Option<Durability>,
    settings: FileSettings<'_>,
) -> Result<Durability, ExitError> {
    const WHY: &str = "a replicated node syncs every write to disk";
    match chosen {
        None | Some(Durability::Sync) => {}
        // For a redis.conf, this is only a warning. Nearly every such file has `appendfsync everysec`, and a stronger guarantee breaks
        // nothing.
        Some(_) if settings.redis.is_some() => {
            logs::say(
                Level::Warn,
                &format!("{WHY}, as with `appendfsync always`, so the weaker setting is ignored"),
            );
        }
        Some(weaker) => {
            return Err(ExitError::misuse(format!("{WHY}: leave out --durability {}", weaker.name())));
        }
    }
    Ok(Durability::Sync)
}

fn default_directory(
    common: &Common,
    settings: FileSettings<'_>,
    endpoint: Endpoint<'_>,
) -> Result<PathBuf, ExitError> {
    // A server with a redis.conf keeps its data where Redis would, so that backup jobs find its dumps.
    let of_redis = settings.get("dir").map(Path::new).or(common.config.as_ref().and(settings.directory()));
    // With a relative path, a restart from another working directory would not find the keys.
    let usual = options::usual_data("dht").filter(|path| path.is_absolute());
    let default = of_redis.map(Path::to_owned).or_else(|| Some(usual?.join(endpoint.directory_name())));
    default.ok_or_else(|| {
        let cause = "XDG_STATE_HOME, or HOME if that is unset, names no absolute path for the keys";
        ExitError::misuse(format!("{cause}: {REMEDIES}"))
    })
}

/// Returns `batch` if the settings ask Redis for periodic snapshots, which lose more than that. `appendfsync always` still means `sync`,
/// because Redis would obey it after `CONFIG SET appendonly yes`.
fn default_durability(settings: FileSettings<'_>) -> Durability {
    let has_intervals = settings.get("save").is_some_and(|intervals| !intervals.is_empty());
    let wants_snapshots = has_intervals || settings.flag("appendonly") == Some(false);
    let always_syncs = settings.get("appendfsync").is_some_and(|word| word.eq_ignore_ascii_case("always"));
    if wants_snapshots && !always_syncs { Durability::Batch } else { Durability::Sync }
}

fn check_usable(directory: &Path) -> Result<(), ExitError> {
    // An existing directory keeps its permissions, because it may be the user's working directory.
    let created = if directory.is_dir() { Ok(()) } else { reactor::create_private_folder(directory) };
    created.and_then(|()| Ok(rustix::fs::access(directory, Access::WRITE_OK)?)).map_err(|error| {
        ExitError::unreadable(format!(
            "cannot write to {}: {error}; correct that",
            absolute(directory).display()
        ))
    })?;
    reactor::lock_directory(directory).map(drop)
}

fn absolute(path: &Path) -> PathBuf {
    path::absolute(path).unwrap_or_else(|_| path.to_owned())
}
