//! Notices when `redis-cli --rdb` writes to the place of `dump.rdb`.
//!
//! Such a download is no restore if the server goes on writing. Only the file's change time shows when it has arrived, and a later `chown`
//! or a copy of the volume updates that time. So the running server records it.

use super::DumpFiles;
use crate::volume::header::{Header, Origin};
use crate::volume::record::Kind;
use crate::volume::sighting::Sighting;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::io::Errno;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::sync::Arc;

/// This holds an event with the longest file name.
const EVENT_BYTES: usize = 1024;

/// Collects the events of the directory from its creation on, so a download that ends before [`start`](Self::start) is not missed.
pub(in crate::volume) struct DownloadWatcher {
    events: OwnedFd,
    files: Arc<DumpFiles>,
}

impl DownloadWatcher {
    pub(super) fn new(files: Arc<DumpFiles>) -> io::Result<Self> {
        let events = inotify::init(CreateFlags::CLOEXEC)?;
        inotify::add_watch(&events, &files.directory, WatchFlags::CLOSE_WRITE | WatchFlags::MOVED_TO)?;
        Ok(Self { events, files })
    }

    /// Starts a thread that sleeps until a file of the directory has been written.
    pub(in crate::volume) fn start(self) {
        drop(std::thread::Builder::new().name("dht-downloads".to_owned()).spawn(|| self.run()));
    }

    fn run(self) {
        let mut buffer = [MaybeUninit::uninit(); EVENT_BYTES];
        let mut reader = inotify::Reader::new(self.events, &mut buffer);
        let rdb_name = self.files.settings().snapshot_name().as_bytes();
        loop {
            match reader.next() {
                Ok(event) if event.file_name().is_some_and(|name| name.to_bytes() == rdb_name) => {
                    record(&self.files)
                }
                Ok(_) | Err(Errno::INTR) => {}
                Err(_) => return,
            }
        }
    }
}

fn record(files: &DumpFiles) {
    if let Some(file) = files.find(Kind::Rdb).filter(|file| Header::of(file).origin == Origin::Download) {
        let sighting = Sighting::of(&file);
        drop(files.change_record(|record| record.download = Some(sighting)));
    }
}
