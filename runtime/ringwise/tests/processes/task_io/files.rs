//! The behaviour of files that the simulator shares with Linux.

use crate::support::abandon;
use ringwise::app::{Core, OpenMode, Result};
use std::io::ErrorKind::{
    AlreadyExists, InvalidFilename, InvalidInput, IsADirectory, NotADirectory, NotFound, UnexpectedEof,
};
use std::rc::Rc;

pub(super) async fn check_all(core: &Core) -> Result<()> {
    reads_return_writes_and_holes(core).await?;
    open_files_outlive_their_names(core).await?;
    mistakes_are_errors(core).await?;
    requests_beyond_the_bound_wait(core).await?;
    dropped_writes_precede_later_ones(core).await
}

async fn reads_return_writes_and_holes(core: &Core) -> Result<()> {
    let bytes: Vec<u8> = (0..600_000).map(|index| (index % 251) as u8).collect();
    let file = core.create_file("long").await?;
    file.write_all_at(&bytes, 700).await?;
    file.sync_all().await?;
    assert!(core.read_file("long").await? == [&[0; 700], &bytes[..]].concat());
    let mut buffer = vec![0; 700_000];
    assert_eq!(file.read_at(&mut buffer, 700).await?, bytes.len());
    assert!(buffer.starts_with(&bytes));
    assert_eq!(file.read_at(&mut buffer, 1 << 40).await?, 0);
    file.set_length(703).await?;
    file.write_all_at(b"far", 5 << 30).await?;
    file.write_all_at(b"", 6 << 30).await?;
    assert_eq!(file.length().await?, (5 << 30) + 3);
    file.read_exact_at(&mut buffer[..4], 701).await?;
    assert_eq!(buffer[..4], [1, 2, 0, 0]);
    Ok(())
}

async fn open_files_outlive_their_names(core: &Core) -> Result<()> {
    core.create_dir_all("a/b/").await?;
    core.create_dir_all("a").await?;
    let old = core.open_file_with("a/b/name", OpenMode::CreateNew).await?;
    old.write_all_at(b"older", 0).await?;
    core.open_file_with("new", OpenMode::Create).await?.write_all_at(b"new", 0).await?;
    core.rename_file("new", "new").await?;
    core.rename_file("new", "./a/../a/b/name").await?;
    for (mode, length) in [(OpenMode::Write, 3), (OpenMode::Create, 3), (OpenMode::Truncate, 0)] {
        assert_eq!(core.open_file_with("a/b/name", mode).await?.length().await?, length);
    }
    core.remove_file("a/b/name").await?;
    core.sync_dir("a/b").await?;
    core.sync_dir("").await?;
    assert_eq!(old.length().await?, 5);
    Ok(())
}

async fn mistakes_are_errors(core: &Core) -> Result<()> {
    let file = core.create_file("file").await?;
    let read_only = core.open_file("file").await?;
    assert!(read_only.write_all_at(b"x", 0).await.is_err());
    assert!(core.create_file("missing/").await.is_err());
    assert!(core.rename_file("file", "missing/").await.is_err());
    core.create_file("n".repeat(255)).await?;
    let cases = [
        (core.open_file("").await.err(), NotFound),
        (core.open_file("new").await.err(), NotFound),
        (core.open_file_with("a/b/name", OpenMode::Write).await.err(), NotFound),
        (core.create_file("missing/file").await.err(), NotFound),
        (core.remove_file("missing").await.err(), NotFound),
        (core.rename_file("missing", "file").await.err(), NotFound),
        (core.sync_dir("missing").await.err(), NotFound),
        (core.open_file_with("file", OpenMode::CreateNew).await.err(), AlreadyExists),
        (core.create_dir_all("file").await.err(), AlreadyExists),
        (core.open_file("a").await.err(), IsADirectory),
        (core.remove_file("a").await.err(), IsADirectory),
        (core.rename_file("a", "b").await.err(), IsADirectory),
        (core.rename_file("file", "a").await.err(), IsADirectory),
        (core.create_dir_all("file/a").await.err(), NotADirectory),
        (core.sync_dir("file").await.err(), NotADirectory),
        (core.open_file("file/").await.err(), NotADirectory),
        (core.remove_file("file/.").await.err(), NotADirectory),
        (core.create_file("nul\0").await.err(), InvalidInput),
        (core.create_file("n".repeat(256)).await.err(), InvalidFilename),
        (core.create_dir_all("n".repeat(256)).await.err(), InvalidFilename),
        (core.open_file("./".repeat(2046) + "file").await.err(), InvalidFilename),
        (read_only.set_length(1).await.err(), InvalidInput),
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

async fn requests_beyond_the_bound_wait(core: &Core) -> Result<()> {
    let file = Rc::new(core.create_file("shared").await?);
    let write = |byte: u8| {
        let file = file.clone();
        core.spawn_local(async move { file.write_all_at(&[byte], byte.into()).await })
    };
    for task in (0..=255).map(write).collect::<Vec<_>>() {
        task.await??;
    }
    assert!(core.read_file("shared").await?.into_iter().eq(0..=255));
    Ok(())
}

async fn dropped_writes_precede_later_ones(core: &Core) -> Result<()> {
    for _ in 0..20 {
        let file = core.create_file("dropped").await?;
        abandon(core, file.write_all_at(b"old", 0)).await;
        file.write_all_at(b"new", 0).await?;
        abandon(core, core.open_file("dropped")).await;
        abandon(core, file.read_at(&mut [0; 3], 0)).await;
        drop(file);
        assert_eq!(core.read_file("dropped").await?, b"new");
    }
    Ok(())
}
