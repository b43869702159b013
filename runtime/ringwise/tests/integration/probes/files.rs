//! Files and directories. Errors are compared by their numbers, which determine their kinds.

use super::rt;
use rt::fs::{self, File, OpenOptions};
use std::future::poll_fn;
use std::io::{self, ErrorKind, SeekFrom};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncSeekExt, AsyncWriteExt, BufReader};

const ENOENT: i32 = 2;
const EBADF: i32 = 9;
const EBUSY: i32 = 16;
const EEXIST: i32 = 17;
const ENOTDIR: i32 = 20;
const EISDIR: i32 = 21;
const EINVAL: i32 = 22;
const ENAMETOOLONG: i32 = 36;
const ENOTEMPTY: i32 = 39;

/// The directory of one run. It contains `file`, `full/inner/leaf` and the directory `empty`.
struct Scratch(PathBuf);

impl Scratch {
    async fn new() -> Self {
        static RUNS: AtomicU32 = AtomicU32::new(0);
        let name = format!("ringwise-probe-{}-{}", std::process::id(), RUNS.fetch_add(1, Ordering::Relaxed));
        let dir = Self(std::env::temp_dir().join(name));
        fs::create_dir_all(dir.at("full/inner")).await.unwrap();
        fs::create_dir(dir.at("empty")).await.unwrap();
        fs::write(dir.at("full/inner/leaf"), "leaf").await.unwrap();
        fs::write(dir.at("file"), "0123456789").await.unwrap();
        dir
    }

    fn at(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    async fn text(&self, name: &str) -> String {
        fs::read_to_string(self.at(name)).await.unwrap()
    }

    async fn edit_file(&self) -> File {
        OpenOptions::new().read(true).write(true).open(self.at("file")).await.unwrap()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // A simulated run has no real directory.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Returns 0 for a success.
#[track_caller]
fn errno<T>(result: io::Result<T>) -> i32 {
    result.map_or_else(|error| error.raw_os_error().expect("the error has no number"), |_| 0)
}

async fn names(directory: &Path) -> Vec<String> {
    let mut entries = fs::read_dir(directory).await.unwrap();
    let mut names = Vec::new();
    while let Some(entry) = entries.next_entry().await.unwrap() {
        names.push(entry.file_name().into_string().unwrap());
    }
    names.sort();
    names
}

/// Starts a read, and drops it. Returns the bytes that it has read, if it completed at once.
async fn cancel_read(file: &mut File) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(6);
    poll_fn(|cx| Poll::Ready(pin!(file.read_buf(&mut bytes)).poll(cx).is_ready())).await;
    bytes
}

async fn write_replaces_longer_contents() {
    let dir = Scratch::new().await;
    for contents in ["abc", ""] {
        fs::write(dir.at("file"), contents).await.unwrap();
        assert_eq!(dir.text("file").await, contents);
    }
}

async fn read_to_string_refuses_invalid_utf8() {
    let dir = Scratch::new().await;
    fs::write(dir.at("file"), [0xff]).await.unwrap();
    assert_eq!(fs::read_to_string(dir.at("file")).await.unwrap_err().kind(), ErrorKind::InvalidData);
}

async fn metadata_has_length_and_type() {
    let dir = Scratch::new().await;
    let file = fs::metadata(dir.at("file")).await.unwrap();
    assert!(file.len() == 10 && file.is_file() && !file.is_dir() && !file.permissions().readonly());
    let directory = fs::metadata(dir.at("full/inner/../")).await.unwrap();
    assert!(directory.is_dir() && !directory.is_file() && !directory.is_symlink());
}

async fn modification_time_follows_contents_but_not_names() {
    let dir = Scratch::new().await;
    let modified = async |name| fs::metadata(dir.at(name)).await.unwrap().modified().unwrap();
    let file = modified("file").await;
    let directory = modified("empty").await;
    // The kernel's timestamps advance in ticks of up to 10 ms.
    rt::time::sleep(Duration::from_millis(50)).await;
    fs::rename(dir.at("file"), dir.at("empty/file")).await.unwrap();
    assert_eq!(modified("empty/file").await, file);
    assert!(modified("empty").await > directory);
    fs::write(dir.at("empty/file"), "new").await.unwrap();
    assert!(modified("empty/file").await > file);
}

async fn try_exists_hides_only_not_found() {
    let dir = Scratch::new().await;
    assert!(fs::try_exists(dir.at("empty")).await.unwrap());
    assert!(!fs::try_exists(dir.at("missing/file")).await.unwrap());
    assert_eq!(errno(fs::try_exists(dir.at("file/file")).await), ENOTDIR);
}

async fn listing_describes_only_direct_children() {
    let dir = Scratch::new().await;
    assert_eq!(names(&dir.0).await, ["empty", "file", "full"]);
    let mut entries = fs::read_dir(dir.at("full/..")).await.unwrap();
    while let Some(entry) = entries.next_entry().await.unwrap() {
        assert_eq!(entry.path(), dir.at("full/..").join(entry.file_name()));
        let kind = entry.file_type().await.unwrap();
        assert_eq!(kind.is_file(), entry.file_name() == "file");
        assert_eq!(entry.metadata().await.unwrap().file_type(), kind);
    }
    assert!(entries.next_entry().await.unwrap().is_none());
}

async fn concurrent_tasks_fill_one_directory() {
    let dir = Scratch::new().await;
    let create = |number| rt::spawn(fs::create_dir_all(dir.at(&format!("new/{number}"))));
    for task in Vec::from_iter((0..300).map(create)) {
        task.await.unwrap().unwrap();
    }
    assert_eq!(names(&dir.at("new")).await.len(), 300);
}

async fn renamed_directory_keeps_its_contents_and_open_files() {
    let dir = Scratch::new().await;
    let mut file = File::create(dir.at("full/open")).await.unwrap();
    fs::rename(dir.at("full/"), dir.at("empty/")).await.unwrap();
    file.write_all(b"late").await.unwrap();
    file.flush().await.unwrap();
    assert_eq!([dir.text("empty/open").await, dir.text("empty/inner/leaf").await], ["late", "leaf"]);
    fs::create_dir(dir.at("full")).await.unwrap();
    assert!(names(&dir.at("full")).await.is_empty());
}

async fn refused_rename_changes_nothing() {
    let dir = Scratch::new().await;
    for (from, to, expected) in [
        ("full", "full", 0),
        ("missing", "new", ENOENT),
        ("full", "missing/new", ENOENT),
        ("full", "full/inner/new", EINVAL),
        ("full/inner/leaf", "full", ENOTEMPTY),
        ("empty", "full", ENOTEMPTY),
        ("empty", "file", ENOTDIR),
        ("file", "new/", ENOTDIR),
        ("file", "empty", EISDIR),
        ("empty/.", "new", EBUSY),
    ] {
        assert_eq!(errno(fs::rename(dir.at(from), dir.at(to)).await), expected, "{from} to {to}");
    }
    assert_eq!(names(&dir.0).await, ["empty", "file", "full"]);
}

async fn remove_dir_needs_an_empty_directory() {
    let dir = Scratch::new().await;
    assert_eq!(errno(fs::remove_file(dir.at("empty")).await), EISDIR);
    for (name, expected) in
        [("full", ENOTEMPTY), ("file", ENOTDIR), ("empty/.", EINVAL), ("empty/", 0), ("empty", ENOENT)]
    {
        assert_eq!(errno(fs::remove_dir(dir.at(name)).await), expected, "{name}");
    }
}

async fn remove_dir_all_spares_siblings_and_open_files() {
    let dir = Scratch::new().await;
    let mut leaf = File::open(dir.at("full/inner/leaf")).await.unwrap();
    for (name, expected) in [("file", ENOTDIR), ("full", 0), ("full", ENOENT)] {
        assert_eq!(errno(fs::remove_dir_all(dir.at(name)).await), expected, "{name}");
    }
    File::open(&dir.0).await.unwrap().sync_all().await.unwrap();
    assert_eq!(names(&dir.0).await, ["empty", "file"]);
    assert_eq!(leaf.read_u8().await.unwrap(), b'l');
}

async fn create_dir_is_stricter_than_create_dir_all() {
    let dir = Scratch::new().await;
    for (name, expected) in [
        ("new/", [0, 0]),
        ("empty", [EEXIST, 0]),
        ("a/../b/c", [ENOENT, 0]),
        ("file", [EEXIST; 2]),
        ("file/new", [ENOTDIR; 2]),
    ] {
        let results = [fs::create_dir(dir.at(name)).await, fs::create_dir_all(dir.at(name)).await];
        assert_eq!(results.map(errno), expected, "{name}");
    }
    fs::create_dir_all("").await.unwrap();
}

async fn bad_paths_fail_with_their_numbers() {
    let dir = Scratch::new().await;
    for (name, expected) in [
        ("missing/../file", [ENOENT; 3]),
        ("missing/", [ENOENT, EISDIR, ENOENT]),
        ("file/", [ENOTDIR, EISDIR, ENOTDIR]),
        ("file/new", [ENOTDIR; 3]),
        ("empty", [EISDIR, EISDIR, 0]),
        (&"n".repeat(256), [ENAMETOOLONG; 3]),
    ] {
        let path = &dir.at(name);
        let found =
            [errno(fs::read(path).await), errno(fs::write(path, "x").await), errno(fs::read_dir(path).await)];
        assert_eq!(found, expected, "{name}");
    }
}

async fn open_options_are_checked() {
    let dir = Scratch::new().await;
    for options in [
        &File::options(),
        File::options().read(true).create(true),
        File::options().append(true).truncate(true),
    ] {
        assert_eq!(options.open(dir.at("file")).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    }
    assert_eq!(errno(File::options().append(true).open(dir.at("missing")).await), ENOENT);
    assert_eq!(errno(File::create_new(dir.at("empty")).await), EEXIST);
    assert_eq!(errno(File::create(dir.at("new")).await.unwrap().read_u8().await), EBADF);
    assert_eq!(dir.text("file").await, "0123456789");
}

async fn open_directory_can_be_synced_but_not_read() {
    let dir = Scratch::new().await;
    let mut directory = File::open(&dir.0).await.unwrap();
    directory.sync_all().await.unwrap();
    assert!(directory.metadata().await.unwrap().is_dir());
    assert_eq!(errno(directory.read_u8().await), EISDIR);
}

async fn lines_continue_after_the_file_has_grown() {
    let dir = Scratch::new().await;
    let mut writer = File::create(dir.at("log")).await.unwrap();
    let mut lines = BufReader::with_capacity(4, File::open(dir.at("log")).await.unwrap()).lines();
    for line in ["first line", "second"] {
        writer.write_all(format!("{line}\n").as_bytes()).await.unwrap();
        writer.flush().await.unwrap();
        assert_eq!(lines.next_line().await.unwrap().unwrap(), line);
        assert_eq!(lines.next_line().await.unwrap(), None);
    }
}

async fn copy_transfers_a_large_file() {
    let dir = Scratch::new().await;
    let bytes = Vec::from_iter(0..251).repeat(1200);
    let mut source = dir.edit_file().await;
    source.write_all(&bytes).await.unwrap();
    source.rewind().await.unwrap();
    tokio::io::copy(&mut source, &mut File::create(dir.at("copy")).await.unwrap()).await.unwrap();
    assert!(fs::read(dir.at("copy")).await.unwrap() == bytes);
}

async fn concurrent_appends_overwrite_nothing() {
    let dir = Scratch::new().await;
    let append = async |path: PathBuf, line: &'static str| {
        let mut file = File::options().append(true).create(true).open(path).await.unwrap();
        for _ in 0..20 {
            file.write_all(line.as_bytes()).await.unwrap();
        }
        file.shutdown().await.unwrap();
    };
    let lines = ["one\n", "three\n"];
    for task in lines.map(|line| rt::spawn(append(dir.at("log"), line))) {
        task.await.unwrap();
    }
    let text = dir.text("log").await;
    assert_eq!(lines.map(|line| text.matches(line).count()), [20, 20]);
}

async fn append_moves_the_cursor_to_the_end() {
    let dir = Scratch::new().await;
    let mut file = File::options().read(true).append(true).open(dir.at("file")).await.unwrap();
    assert_eq!(file.read_u8().await.unwrap(), b'0');
    file.write_all(b"ab").await.unwrap();
    assert_eq!(file.stream_position().await.unwrap(), 12);
    assert_eq!(dir.text("file").await, "0123456789ab");
}

async fn reads_writes_and_seeks_share_the_cursor() {
    let dir = Scratch::new().await;
    let mut file = dir.edit_file().await;
    file.write_all(b"ab").await.unwrap();
    assert_eq!(file.read_u8().await.unwrap(), b'2');
    assert_eq!(errno(file.seek(SeekFrom::Current(-4)).await), EINVAL);
    file.write_all(b"c").await.unwrap();
    assert_eq!(file.seek(SeekFrom::End(1)).await.unwrap(), 11);
    file.write_all(b"def").await.unwrap();
    file.set_len(12).await.unwrap();
    assert_eq!(dir.text("file").await, "ab2c456789\0d");
}

async fn cancelled_read_loses_no_bytes() {
    let dir = Scratch::new().await;
    let mut file = dir.edit_file().await;
    let mut bytes = cancel_read(&mut file).await;
    bytes.push(file.read_u8().await.unwrap());
    file.read_to_end(&mut bytes).await.unwrap();
    assert_eq!(bytes, b"0123456789");
}

async fn cancelled_read_does_not_displace_a_write() {
    let dir = Scratch::new().await;
    let mut file = dir.edit_file().await;
    let position = cancel_read(&mut file).await.len();
    file.write_all(b"x").await.unwrap();
    assert_eq!(file.read_u8().await.unwrap(), b'1' + position as u8);
    assert_eq!(dir.text("file").await.find('x'), Some(position));
}

async fn dropped_file_completes_its_write() {
    let dir = Scratch::new().await;
    File::create(dir.at("file")).await.unwrap().write_all(b"unflushed").await.unwrap();
    while dir.text("file").await != "unflushed" {
        rt::time::sleep(Duration::from_millis(1)).await;
    }
}

async fn flush_reports_a_failed_write() {
    let dir = Scratch::new().await;
    let mut file = File::open(dir.at("file")).await.unwrap();
    file.write_all(b"x").await.unwrap();
    assert_eq!(errno(file.flush().await), EBADF);
}

async fn free_functions_are_send() {
    let task: std::pin::Pin<Box<dyn Future<Output = _> + Send>> = Box::pin(async {
        let dir = Scratch::new().await;
        (names(&dir.0).await.len(), dir.text("file").await.len(), fs::try_exists(&dir.0).await.unwrap())
    });
    assert_eq!(task.await, (3, 10, true));
}

async fn links_are_followed_except_by_listing_and_removal() {
    let dir = Scratch::new().await;
    std::os::unix::fs::symlink(dir.at("full"), dir.at("empty/link")).unwrap();
    assert!(fs::metadata(dir.at("empty/link")).await.unwrap().is_dir());
    let entry = fs::read_dir(dir.at("empty")).await.unwrap().next_entry().await.unwrap().unwrap();
    assert!(entry.file_type().await.unwrap().is_symlink() && entry.metadata().await.unwrap().is_symlink());
    fs::remove_dir_all(dir.at("empty")).await.unwrap();
    assert_eq!(dir.text("full/inner/leaf").await, "leaf");
}

async fn full_pipe_blocks_no_other_file() {
    let dir = Scratch::new().await;
    assert!(std::process::Command::new("mkfifo").arg(dir.at("fifo")).status().unwrap().success());
    let reader = rt::spawn(File::open(dir.at("fifo")));
    let mut writer = File::create(dir.at("fifo")).await.unwrap();
    writer.write_all(&vec![7; 200_000]).await.unwrap();
    drop(writer);
    assert_eq!(dir.text("file").await, "0123456789");
    assert_eq!(reader.await.unwrap().unwrap().read_to_end(&mut Vec::new()).await.unwrap(), 200_000);
}

probes![
    write_replaces_longer_contents,
    read_to_string_refuses_invalid_utf8,
    metadata_has_length_and_type,
    modification_time_follows_contents_but_not_names,
    try_exists_hides_only_not_found,
    listing_describes_only_direct_children,
    concurrent_tasks_fill_one_directory,
    renamed_directory_keeps_its_contents_and_open_files,
    refused_rename_changes_nothing,
    remove_dir_needs_an_empty_directory,
    remove_dir_all_spares_siblings_and_open_files,
    create_dir_is_stricter_than_create_dir_all,
    bad_paths_fail_with_their_numbers,
    open_options_are_checked,
    open_directory_can_be_synced_but_not_read,
    lines_continue_after_the_file_has_grown,
    copy_transfers_a_large_file,
    concurrent_appends_overwrite_nothing,
    append_moves_the_cursor_to_the_end,
    reads_writes_and_seeks_share_the_cursor,
    cancelled_read_loses_no_bytes,
    cancelled_read_does_not_displace_a_write,
    dropped_file_completes_its_write,
    flush_reports_a_failed_write,
    free_functions_are_send
];
real_probes![links_are_followed_except_by_listing_and_removal, full_pipe_blocks_no_other_file];
