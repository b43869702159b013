//! Chooses the paths that a sandbox must hide, so that jobs and functions cannot read TLS keys.
//!
//! A sandbox hides a file by mounting over it. When a certificate is renewed, a new key file is renamed into place or a symbolic link
//! is changed, and the mount does not cover the new file. The key's whole directory is therefore hidden too, unless the directory has
//! other files that the sandboxed programs may need.

use crate::process::logs::{self, Level};
use reactor::supervisor::Isolation;
use std::fs::{self, DirEntry};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use tls::TlsConfig;

/// A file with one of these extensions counts as a certificate or a key, and does not prevent its directory from being hidden.
const EXTENSIONS: &[&str] = &["cer", "cert", "crt", "csr", "key", "pem", "srl"];

/// The permission bits for other users.
const OTHERS_MODE_BITS: u32 = 0o007;

/// Returns the absolute paths to hide, and logs a warning for each key that a renewal would expose. Files that contain no private key
/// are not returned, because sandboxed programs may need the same CA certificates.
pub fn paths_to_hide(config: &TlsConfig) -> Vec<PathBuf> {
    let has_users = Isolation::new(&[]).is_ok_and(|isolation| isolation.has_users());
    let named: Vec<PathBuf> = config.paths().into_iter().flat_map(std::path::absolute).collect();
    let mut hidden = Vec::new();
    for key in named.iter().filter(|path| has_private_key(path)) {
        if hidden.contains(key) {
            continue;
        }
        hidden.push(key.clone());
        // If sandboxed programs run as other users, and the key's permissions give other users no access, the key is already protected.
        // Its directory is then left visible, because hiding it would need a mount, and a container may forbid mounts.
        if has_users && key.metadata().is_ok_and(|file| file.mode() & OTHERS_MODE_BITS == 0) {
            continue;
        }
        let target = key.canonicalize().unwrap_or_else(|_| key.clone());
        let parents = [target.parent(), key.parent()].into_iter().flatten().flat_map(Path::canonicalize);
        let mut folders: Vec<PathBuf> = parents.filter(|folder| has_only_certificates(folder)).collect();
        folders.dedup();
        if !folders.iter().any(|folder| target.starts_with(folder)) {
            let warning = format!(
                "a job or function that is already running could read {} after a renewal replaces it: move the key to a \
                 directory that has only certificates and keys",
                target.display()
            );
            logs::say(Level::Warn, &warning);
        }
        hidden.extend(folders);
    }
    hidden
}

fn has_private_key(path: &Path) -> bool {
    fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains("PRIVATE KEY"))
}

fn has_only_certificates(folder: &Path) -> bool {
    let belongs = |entry: DirEntry| {
        let name = entry.file_name().to_string_lossy().to_lowercase();
        let is_pem = name.rsplit_once('.').is_some_and(|(_, extension)| EXTENSIONS.contains(&extension));
        // certbot adds a README, and Kubernetes keeps the versions of a secret in directories such as `..data`.
        is_pem || name == "readme" || name.starts_with("..")
    };
    // The temporary directory must stay visible, because the working directories of sandboxed programs will be created
    // in it.
    let is_temporary = std::env::temp_dir().canonicalize().is_ok_and(|temporary| temporary == folder);
    !is_temporary
        && fs::read_dir(folder).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(belongs)))
}
