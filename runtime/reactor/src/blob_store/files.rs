//! Blob files. `blobs/KEY` in the data directory holds the blob's bytes followed by their CRC-32 in little-endian
//! order.

use crate::files::{create_private_folder, private_file};
use machine::{Blob, BlobError, BlobEvent, BlobKey, BlobRequest, CoreId};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::PathBuf;

pub(super) struct BlobFiles {
    data: PathBuf,
    folder: PathBuf,
    /// This core's temporary file. A blob is written to this file first, and the file is then renamed to the blob's key.
    draft: PathBuf,
}

impl BlobFiles {
    /// Opens the store and removes this core's temporary file, which an earlier process may have left behind. That process may also
    /// have ended between renaming a blob and syncing its name, and a service assumes that the blobs it finds are durable.
    pub(super) fn open(data: PathBuf, core: CoreId) -> Self {
        let folder = data.join("blobs");
        let draft = folder.join(format!("core-{}.draft", core.0));
        let _ = fs::remove_file(&draft);
        let files = Self { data, folder, draft };
        // The folder may not exist yet, and the blobs of a failed disk should stay readable.
        let _ = files.sync_names();
        files
    }

    pub(super) fn execute(&self, request: BlobRequest) -> Option<BlobEvent> {
        match request {
            BlobRequest::Store(key, blob) => {
                // On a full disk, a leftover temporary file would use space that the write-ahead log needs.
                let stored = self.store(key, &blob).inspect_err(|_| drop(fs::remove_file(&self.draft)));
                Some(BlobEvent::Stored(key, stored.map_err(io_error)))
            }
            BlobRequest::Load(key) => Some(BlobEvent::Loaded(key, self.load(key))),
            BlobRequest::Remove(key) => {
                let _ = fs::remove_file(self.path(key));
                None
            }
            BlobRequest::List => Some(BlobEvent::Listed(self.list().map_err(io_error))),
        }
    }

    fn path(&self, key: BlobKey) -> PathBuf {
        self.folder.join(key.to_string())
    }

    fn store(&self, key: BlobKey, bytes: &[u8]) -> io::Result<()> {
        if !self.folder.exists() {
            create_private_folder(&self.folder)?;
        }
        let mut file = private_file().write(true).create(true).truncate(true).open(&self.draft)?;
        file.write_all(bytes)?;
        file.write_all(&crc32fast::hash(bytes).to_le_bytes())?;
        file.sync_data()?;
        fs::rename(&self.draft, self.path(key))?;
        self.sync_names()
    }

    fn sync_names(&self) -> io::Result<()> {
        [&self.folder, &self.data].into_iter().try_for_each(|folder| File::open(folder)?.sync_all())
    }

    fn load(&self, key: BlobKey) -> Result<Blob, BlobError> {
        let mut content = fs::read(self.path(key)).map_err(|error| match error.kind() {
            ErrorKind::NotFound => BlobError::Missing,
            _ => io_error(error),
        })?;
        let (bytes, checksum) = content.split_last_chunk().ok_or(BlobError::Damaged)?;
        if crc32fast::hash(bytes) != u32::from_le_bytes(*checksum) {
            return Err(BlobError::Damaged);
        }
        content.truncate(bytes.len());
        Ok(Blob::from(content))
    }

    fn list(&self) -> io::Result<Vec<BlobKey>> {
        let mut keys = Vec::new();
        if self.folder.try_exists()? {
            for entry in fs::read_dir(&self.folder)? {
                keys.extend(entry?.file_name().to_str().and_then(BlobKey::parse));
            }
        }
        keys.sort_unstable();
        Ok(keys)
    }
}

pub(super) fn io_error(error: io::Error) -> BlobError {
    BlobError::Io(error.to_string().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_returns_the_whole_blob_or_an_error() {
        let data = std::env::temp_dir().join(format!("blob-files-{}", std::process::id()));
        let (files, key) = (BlobFiles::open(data.clone(), CoreId(0)), BlobKey([7; 32]));
        assert_eq!((files.list().unwrap(), files.load(key)), (vec![], Err(BlobError::Missing)));
        for bytes in [&b""[..], b"apples"] {
            files.store(key, bytes).unwrap();
            assert_eq!(files.load(key), Ok(Blob::from(bytes.to_vec())));
        }
        fs::write(&files.draft, "half").unwrap();
        assert_eq!(files.list().unwrap(), [key]);
        assert!(!BlobFiles::open(data.clone(), CoreId(0)).draft.exists());
        let whole = fs::read(files.path(key)).unwrap();
        for length in 0..whole.len() {
            fs::write(files.path(key), &whole[..length]).unwrap();
            assert_eq!(files.load(key), Err(BlobError::Damaged), "cut to {length} bytes");
        }
        files.execute(BlobRequest::Remove(key));
        assert_eq!(files.load(key), Err(BlobError::Missing));
        fs::remove_dir_all(data).unwrap();
    }
}
