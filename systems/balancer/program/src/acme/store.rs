//! The local files for one certificate authority: `account.json`, and `hosts/HOST.pem` and `hosts/HOST.json` for each host.
//!
//! Readers need no lock. Every file is replaced atomically, and a certificate and its key are in the same file, so they always
//! match.

use super::schedule::Progress;
use cli::process::logs::{self, Level};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;
use tls::HostCertificate;

#[derive(PartialEq)]
pub(super) struct Store {
    pub(super) directory: PathBuf,
}

impl Store {
    /// Returns the store for the authority at `url`. The directory's name is derived from the URL, so that a certificate from a
    /// staging authority is never mistaken for a production certificate.
    pub(super) fn new(state_directory: &Path, url: &str) -> Self {
        let is_special = |each: char| !each.is_ascii_alphanumeric() && !".-".contains(each);
        let name = url.trim_start_matches("https://").replace(is_special, "_");
        Self { directory: state_directory.join("acme").join(name) }
    }

    /// Creates the directory if it is missing, and opens its lock file.
    pub(super) fn open(&self) -> Result<File, String> {
        let lock = self.directory.join("lock");
        reactor::create_private_folder(&self.directory.join("hosts"))
            .and_then(|()| File::options().append(true).create(true).mode(0o600).open(lock))
            .map_err(|error| self.cannot_write(&error))
    }

    /// Locks the directory, and waits if another process holds the lock. Dropping the returned file releases the lock.
    pub(super) fn lock(&self) -> Result<File, String> {
        let file = self.open()?;
        file.lock().map_err(|error| self.cannot_write(&error))?;
        Ok(file)
    }

    /// Reads a host's certificate. Returns `None` if there is no file, and fails if the file exists but is unusable.
    pub(super) fn certificate(&self, host: &str) -> Result<Option<HostCertificate>, String> {
        let path = self.host_file(host, "pem");
        path.exists().then(|| HostCertificate::read(host, &path)).transpose()
    }

    /// Replaces the host's certificate, unless `pem` is unusable.
    pub(super) fn save_certificate(&self, host: &str, pem: &str) -> Result<HostCertificate, String> {
        let file = self.stage(pem.as_bytes())?;
        let certificate = HostCertificate::read(host, file.path())?;
        self.commit(file, &self.host_file(host, "pem"))?;
        Ok(certificate)
    }

    pub(super) fn progress(&self, host: &str) -> Progress {
        read_json(&self.host_file(host, "json")).unwrap_or_default()
    }

    pub(super) fn save_progress(&self, host: &str, progress: &Progress) -> Result<(), String> {
        self.write_json(&self.host_file(host, "json"), progress)
    }

    pub(super) fn account_file(&self) -> PathBuf {
        self.directory.join("account.json")
    }

    pub(super) fn write_json(&self, path: &Path, value: &impl Serialize) -> Result<(), String> {
        let text = serde_json::to_vec_pretty(value).map_err(|error| error.to_string())?;
        self.commit(self.stage(&text)?, path)
    }

    fn host_file(&self, host: &str, extension: &str) -> PathBuf {
        self.directory.join(format!("hosts/{host}.{extension}"))
    }

    /// Writes and fsyncs a temporary file, which has mode 0600.
    fn stage(&self, bytes: &[u8]) -> Result<NamedTempFile, String> {
        let staged = NamedTempFile::new_in(&self.directory).and_then(|mut file| {
            file.write_all(bytes)?;
            file.as_file().sync_all()?;
            Ok(file)
        });
        staged.map_err(|error| self.cannot_write(&error))
    }

    fn commit(&self, file: NamedTempFile, path: &Path) -> Result<(), String> {
        file.persist(path)
            .map_err(io::Error::from)
            .and_then(|_| File::open(path.parent().unwrap_or(path))?.sync_all())
            .map_err(|error| self.cannot_write(&error))
    }

    fn cannot_write(&self, error: &io::Error) -> String {
        format!("cannot write to {}: {error}", self.directory.display())
    }
}

/// Reads a JSON file. Returns `None` if the file is missing or unusable. An unusable file also causes a warning.
pub(super) fn read_json<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let parse =
        |bytes: Vec<u8>| Ok(serde_json::from_str(&cli::text::decode(&bytes).map_err(io::Error::other)?)?);
    let value = fs::read(path).and_then(parse);
    if let Err(error) = &value
        && error.kind() != ErrorKind::NotFound
    {
        // Log only the kind of the error, because the full message could quote a private key from the file.
        logs::say(
            Level::Warn,
            &format!("{} is unusable ({}), and will be replaced", path.display(), error.kind()),
        );
    }
    value.ok()
}
