//! Reads and creates the file with the key that the nodes of a cluster share (`--key-file`).

use crate::options;
use reactor::ExitError;
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;
use tempfile::NamedTempFile;
use wire::cluster_auth::Key;

/// Reads a key.
///
/// # Errors
/// Status 2 if the file is unreadable or too short.
pub fn read(path: &Path) -> Result<Key, ExitError> {
    read_for("--key-file", path)
}

/// Like [`read`], for the file of another option.
pub fn read_for(option: &str, path: &Path) -> Result<Key, ExitError> {
    let wrong = |why: String| ExitError::misuse(format!("{option} {}: {why}", path.display()));
    let bytes = std::fs::read(path).map_err(|error| wrong(error.to_string()))?;
    Key::new(&bytes).ok_or_else(|| wrong("it is too short for a key: put 32 random bytes there".into()))
}

/// Creates a file with a random key. Only the file's owner can read it. Returns `false`, and changes nothing, if the file already
/// exists.
///
/// The file appears atomically, so several nodes that start at the same time all get the same key.
pub fn create_if_missing(path: &Path) -> io::Result<bool> {
    if path.try_exists()? {
        return Ok(false);
    }
    let directory = path.parent().unwrap_or(path);
    // Replace the error message of `tempfile`. It contains the name of the temporary file, which would only confuse the operator.
    let mut file = NamedTempFile::new_in(directory).map_err(|error| match error.kind() {
        ErrorKind::NotFound => io::Error::other("its directory does not exist"),
        kind => kind.into(),
    })?;
    writeln!(file, "{}", data_encoding::HEXLOWER.encode(&options::random::<32>()?))?;
    file.as_file().sync_all()?;
    match file.persist_noclobber(path) {
        Ok(_) => std::fs::File::open(Path::new(".").join(directory))?.sync_all().map(|()| true),
        Err(refused) if refused.error.kind() == ErrorKind::AlreadyExists => Ok(false),
        Err(refused) => Err(refused.error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn a_new_key_is_private_and_is_never_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        assert!(create_if_missing(&path).unwrap());
        assert!(read(&path).is_ok());
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        std::fs::write(&path, "short").unwrap();
        assert!(!create_if_missing(&path).unwrap());
        assert!(read(&path).unwrap_err().sentence.contains("too short"));
    }
}
