//! The cases of `fs`. Their files are in the working directory, and stay in the page cache.

use super::rt::fs::{self, File};
use super::{Result, read_at, write_at};
use std::io::SeekFrom;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _};

const PATH: &str = "runtime-bench-file";
const DIRECTORY: &str = "runtime-bench-directory";
const SMALL: usize = 4096;
const LARGE: usize = 1 << 20;

cases! { count;
    "fs-read-small" => on_file(SMALL, count, async |_| Ok(assert_eq!(fs::read(PATH).await?.len(), SMALL))).await?,
    "fs-read-large" => on_file(LARGE, count, async |_| Ok(assert_eq!(fs::read(PATH).await?.len(), LARGE))).await?,
    "fs-write-small" => write_whole(SMALL, count).await?,
    "fs-write-large" => write_whole(LARGE, count).await?,
    "fs-open" => on_file(0, count, async |_| Ok(drop(File::open(PATH).await?))).await?,
    "fs-metadata" => on_file(1, count, async |_| Ok(assert_eq!(fs::metadata(PATH).await?.len(), 1))).await?,
    "fs-file-metadata" => on_file(1, count, async |file| Ok(assert_eq!(file.metadata().await?.len(), 1))).await?,
    "fs-set-len" => on_file(0, count, async |file| Ok(file.set_len(1).await?)).await?,
    "fs-rename" => on_file(0, count, async |_| Ok(fs::rename(PATH, PATH).await?)).await?,
    "fs-sync" => on_file(SMALL, count, async |file| {
        file.rewind().await?;
        file.write_all(&[1; SMALL]).await?;
        Ok(file.sync_data().await?)
    }).await?,
    "fs-cursor-read-small" => read_at_cursor(SMALL, count).await?,
    "fs-cursor-read-large" => read_at_cursor(LARGE, count).await?,
    "fs-cursor-write" => on_file(0, count, async |file| Ok(file.write_all(&[1; 128]).await?)).await?,
    "fs-read-at" => {
        create(SMALL).await?;
        read_at(PATH, SMALL, count).await?
    },
    "fs-write-at" => write_at(PATH, SMALL, count).await?,
    "fs-create-remove" => for _ in 0..count {
        File::create(PATH).await?;
        fs::remove_file(PATH).await?;
    },
    "fs-directory" => for _ in 0..count {
        fs::create_dir(DIRECTORY).await?;
        fs::remove_dir(DIRECTORY).await?;
    },
    "fs-read-dir" => {
        fs::create_dir(DIRECTORY).await?;
        (0..100).try_for_each(|name| std::fs::write(format!("{DIRECTORY}/{name}"), ""))?;
        for _ in 0..count {
            let (mut entries, mut found) = (fs::read_dir(DIRECTORY).await?, 0);
            while entries.next_entry().await?.is_some() {
                found += 1;
            }
            assert_eq!(found, 100);
        }
        fs::remove_dir_all(DIRECTORY).await?
    },
}

async fn create(bytes: usize) -> Result<File> {
    fs::write(PATH, vec![1; bytes]).await?;
    Ok(File::options().read(true).write(true).open(PATH).await?)
}

/// Repeats an operation on a new file of this size.
async fn on_file(bytes: usize, count: u64, mut operation: impl AsyncFnMut(&mut File) -> Result) -> Result {
    let mut file = create(bytes).await?;
    for _ in 0..count {
        operation(&mut file).await?;
    }
    Ok(file.flush().await?)
}

async fn write_whole(bytes: usize, count: u64) -> Result {
    let contents = vec![1; bytes];
    on_file(0, count, async |_| Ok(fs::write(PATH, &contents).await?)).await
}

async fn read_at_cursor(bytes: usize, count: u64) -> Result {
    let mut buffer = vec![0; bytes];
    on_file(bytes, count, async |file| {
        file.seek(SeekFrom::Start(0)).await?;
        Ok(file.read_exact(&mut buffer).await.map(drop)?)
    })
    .await
}
