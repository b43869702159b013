//! The log file of a part of the test suite.
//!
//! Parts run on several threads at once, so each thread has a current log. Programs write directly to the file, so they never wait for a
//! reader.

use std::cell::RefCell;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

/// How much of the end of a program's output is read back to explain its failure.
const READ_BYTES_MAX: u64 = 16 << 20;

/// How much of the end of a log is searched for its last line.
const LAST_LINE_BYTES_MAX: u64 = 1000;

thread_local! {
    static CURRENT: RefCell<Option<Log>> = const { RefCell::new(None) };
}

/// A file to which threads and programs append.
#[derive(Clone)]
pub struct Log(Arc<File>);

impl Log {
    /// Creates an empty log, and its directory.
    ///
    /// # Errors
    /// Fails if the file cannot be created.
    pub fn create(path: &Path) -> Result<Self, String> {
        // A process of an earlier run may still be writing to the old file.
        let _ = std::fs::remove_file(path);
        path.parent()
            .map_or(Ok(()), std::fs::create_dir_all)
            .and_then(|()| File::options().create(true).read(true).append(true).open(path))
            .map(|file| Self(Arc::new(file)))
            .map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Returns the log of this thread.
    ///
    /// # Panics
    /// Panics if this thread has not called [`Log::make_current`].
    pub fn current() -> Self {
        CURRENT.with_borrow(Clone::clone).expect("this thread has no log")
    }

    /// Makes this the log of the calling thread.
    pub fn make_current(&self) {
        CURRENT.set(Some(self.clone()));
    }

    /// Appends `text` and a newline in one piece. A full disk must not hide the result of a part, so errors are ignored.
    pub fn write(&self, text: &str) {
        let _ = (&*self.0).write_all(format!("{text}\n").as_bytes());
    }

    /// Returns a stream with which a program appends to the log.
    ///
    /// # Errors
    /// Fails if the process has too many open files.
    pub fn stream(&self) -> std::io::Result<Stdio> {
        self.0.try_clone().map(Stdio::from)
    }

    /// Returns the length of the log in bytes.
    pub fn end(&self) -> u64 {
        self.0.metadata().map_or(0, |metadata| metadata.len())
    }

    /// Returns the text after the byte offset `start`, or its last 16 MiB.
    pub fn text_after(&self, start: u64) -> String {
        let end = self.end();
        let length = end.saturating_sub(start).min(READ_BYTES_MAX);
        let mut bytes = vec![0; length as usize];
        match self.0.read_exact_at(&mut bytes, end - length) {
            Ok(()) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) => format!("The log cannot be read: {error}"),
        }
    }

    /// Returns the last line that is not blank, without control characters.
    pub fn last_line(&self) -> String {
        let text = self.text_after(self.end().saturating_sub(LAST_LINE_BYTES_MAX));
        text.trim_end().rsplit(['\n', '\r']).next().unwrap_or_default().trim().replace(char::is_control, " ")
    }
}
