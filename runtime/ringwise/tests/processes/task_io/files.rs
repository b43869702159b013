//! The behaviour of files that the simulator shares with Linux.

use crate::support::abandon;
use ringwise::app::Result;
use ringwise::fs::{self, File};
use ringwise::spawn;
use std::io::ErrorKind::{
    AlreadyExists, InvalidFilename, InvalidInput, IsADirectory, NotADirectory, NotFound, UnexpectedEof,
};
use std::rc::Rc;

pub(super) async fn check_all() -> Result<()> {
    reads_return_writes_and_holes().await?;
    open_files_outlive_their_names().await?;
    mistakes_are_errors().await?;
    requests_beyond_the_bound_wait().await?;
    dropped_writes_precede_later_ones().await
}

/// Like `File::create`, but also allows reads.
pub(super) async fn create_readable(path: &str) -> std::io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(true).open(path).await
}

async fn reads_return_writes_and_holes() -> Result<()> {
    let bytes: Vec<u8> = (0..600_000).map(|index| (index % 251) as u8).collect();
    let file = create_readable("long").await?;
    file.write_all_at(&bytes, 700).await?;
    file.sync_all().await?;
    assert!(fs::read("long").await? == [&[0; 700], &bytes[..]].concat());
    let mut buffer = vec![0; 700_000];
    assert_eq!(file.read_at(&mut buffer, 700).await?, bytes.len());
    assert!(buffer.starts_with(&bytes));
    assert_eq!(file.read_at(&mut buffer, 1 << 40).await?, 0);
    file.set_len(703).await?;
    file.write_all_at(b"far", 5 << 30).await?;
    file.write_all_at(b"", 6 << 30).await?;
    assert_eq!(file.metadata().await?.len(), (5 << 30) + 3);
    file.read_exact_at(&mut buffer[..4], 701).await?;
    assert_eq!(buffer[..4], [1, 2, 0, 0]);
    Ok(())
}

async fn open_files_outlive_their_names() -> Result<()> {
    fs::create_dir_all_synced("a/b/").await?;
    fs::create_dir_all_synced("a").await?;
    let old = File::create_new("a/b/name").await?;
    old.write_all_at(b"older", 0).await?;
    File::options().write(true).create(true).open("new").await?.write_all_at(b"new", 0).await?;
    fs::rename("new", "new").await?;
    fs::rename("new", "./a/../a/b/name").await?;
    for (create, truncate, length) in [(false, false, 3), (true, false, 3), (true, true, 0)] {
        let file = File::options().write(true).create(create).truncate(truncate).open("a/b/name").await?;
        assert_eq!(file.metadata().await?.len(), length);
    }
    fs::remove_file("a/b/name").await?;
    fs::sync_dir("a/b").await?;
    fs::sync_dir("").await?;
    assert_eq!(old.metadata().await?.len(), 5);
    Ok(())
}

async fn mistakes_are_errors() -> Result<()> {
    let file = create_readable("file").await?;
    let read_only = File::open("file").await?;
    assert!(read_only.write_all_at(b"x", 0).await.is_err());
    assert!(File::create("missing/").await.is_err());
    assert!(fs::rename("file", "missing/").await.is_err());
    File::create("n".repeat(255)).await?;
    let cases = [
        (File::open("").await.err(), NotFound),
        (File::open("new").await.err(), NotFound),
        (File::options().write(true).open("a/b/name").await.err(), NotFound),
        (File::create("missing/file").await.err(), NotFound),
        (fs::remove_file("missing").await.err(), NotFound),
        (fs::rename("missing", "file").await.err(), NotFound),
        (fs::sync_dir("missing").await.err(), NotFound),
        (File::create_new("file").await.err(), AlreadyExists),
        (fs::create_dir_all_synced("file").await.err(), AlreadyExists),
        (fs::remove_file("a").await.err(), IsADirectory),
        (fs::rename("file", "a").await.err(), IsADirectory),
        (fs::create_dir_all_synced("file/a").await.err(), NotADirectory),
        (fs::sync_dir("file").await.err(), NotADirectory),
        (File::open("file/").await.err(), NotADirectory),
        (fs::remove_file("file/.").await.err(), NotADirectory),
        (File::create("nul\0").await.err(), InvalidInput),
        (File::create("n".repeat(256)).await.err(), InvalidFilename),
        (fs::create_dir_all_synced("n".repeat(256)).await.err(), InvalidFilename),
        (File::open("./".repeat(2046) + "file").await.err(), InvalidFilename),
        (read_only.set_len(1).await.err(), InvalidInput),
        (file.write_all_at(b"x", u64::MAX).await.err(), InvalidInput),
        (file.read_at(&mut [0], u64::MAX).await.err(), InvalidInput),
        (file.read_exact_at(&mut [0], 0).await.err(), UnexpectedEof),
    ];
    for (index, (error, expected)) in cases.into_iter().enumerate() {
        assert_eq!(error.as_ref().map(|error| error.kind()), Some(expected), "case {index}");
        let has_number = error.unwrap().raw_os_error().is_some();
        assert!(has_number || matches!(expected, InvalidInput | UnexpectedEof), "case {index}");
    }
    Ok(())
}

async fn requests_beyond_the_bound_wait() -> Result<()> {
    let file = Rc::new(File::create("shared").await?);
    let write = |byte: u8| {
        let file = file.clone();
        spawn(async move { file.write_all_at(&[byte], byte.into()).await })
    };
    for task in (0..=255).map(write).collect::<Vec<_>>() {
        task.await??;
    }
    assert!(fs::read("shared").await?.into_iter().eq(0..=255));
    Ok(())
}

async fn dropped_writes_precede_later_ones() -> Result<()> {
    for _ in 0..20 {
        let file = create_readable("dropped").await?;
        abandon(file.write_all_at(b"old", 0)).await;
        file.write_all_at(b"new", 0).await?;
        abandon(File::open("dropped")).await;
        abandon(file.read_at(&mut [0; 3], 0)).await;
        drop(file);
        assert_eq!(fs::read("dropped").await?, b"new");
    }
    Ok(())
}
