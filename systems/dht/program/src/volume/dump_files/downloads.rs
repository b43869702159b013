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
use std::sync::Arc;

/// This holds an event with the longest file name.
const EVENT_BYTES: usize = 1024;

/// Starts a thread that sleeps until a file of the directory has been written.
pub(super) fn watch(files: Arc<DumpFiles>) -> io::Result<()> {
    let events = inotify::init(CreateFlags::CLOEXEC)?;
    inotify::add_watch(&events, &files.directory, WatchFlags::CLOSE_WRITE | WatchFlags::MOVED_TO)?;
    let run = move || {
        let mut buffer = [MaybeUninit::uninit(); EVENT_BYTES];
        let mut reader = inotify::Reader::new(events, &mut buffer);
        let rdb_name = files.settings().snapshot_name().as_bytes();
        loop {
            match reader.next() {
                Ok(event) if event.file_name().is_some_and(|name| name.to_bytes() == rdb_name) => {
                    record(&files)
                }
                Ok(_) | Err(Errno::INTR) => {}
                Err(_) => return,
            }
        }
    };
    std::thread::Builder::new().name("dht-downloads".to_owned()).spawn(run).map(drop)
}

fn record(files: &DumpFiles) {
    if let Some(file) = files.find(Kind::Rdb).filter(|file| Header::of(file).origin == Origin::Download) {
        let sighting = Sighting::of(&file);
        drop(files.change_record(|record| record.download = Some(sighting)));
    }
}
