//! Files that have changed while the log was closed.

use super::{Records, read_from};
use ringwise::fs;
use ringwise::wal::{Options, Wal};
use std::io::{self, ErrorKind};

const FILES: [&str; 4] = ["data/00000000.wal", "data/00000001.wal", "data/00000002.wal", "data/watermark"];
/// Each segment has a header, and two groups of one notice and one record.
const USED_BYTES: usize = 64 + 2 * (16 + 8 + 6);

/// Returns the watermark as it was before the first record.
async fn write_three_segments() -> io::Result<Vec<u8>> {
    let wal = Options::default().segment_bytes(100).open("data").await?;
    let watermark = fs::read(FILES[3]).await?;
    for _ in 0..6 {
        wal.append(b"record")?;
        wal.sync().await?;
    }
    wal.close().await.map(|()| watermark)
}

async fn recover() -> io::Result<Records> {
    let wal = Wal::open("data").await?;
    let records = read_from(&wal, wal.start()).await;
    wal.close().await.and(records)
}

async fn assert_refused(path: &str, damaged: &[u8]) -> io::Result<()> {
    fs::write(path, damaged).await?;
    let error = recover().await.unwrap_err();
    assert!(error.kind() == ErrorKind::InvalidData && error.to_string().contains(path), "{error}");
    assert_eq!(fs::read(path).await?, damaged);
    Ok(())
}

#[ringwise::test(seeds = 1)]
async fn damage_at_any_byte_is_refused_and_left_alone() -> io::Result<()> {
    write_three_segments().await?;
    for path in &FILES[1..] {
        let intact = fs::read(path).await?;
        for index in 0..intact.len().min(USED_BYTES) {
            let mut flipped = intact.clone();
            flipped[index] ^= 1 << (index % 8);
            assert_refused(path, &flipped).await?;
            assert_refused(path, &intact[..index]).await?;
        }
        fs::write(path, intact).await?;
    }
    assert_eq!(recover().await?.len(), 6);
    Ok(())
}

#[ringwise::test(seeds = 1)]
async fn missing_file_is_refused() -> io::Result<()> {
    write_three_segments().await?;
    for path in FILES {
        fs::rename(path, "aside").await?;
        assert_eq!(recover().await.unwrap_err().kind(), ErrorKind::InvalidData, "{path}");
        fs::rename("aside", path).await?;
    }
    assert_eq!(recover().await?.len(), 6);
    for path in &FILES[..3] {
        fs::remove_file(path).await?;
    }
    assert_eq!(recover().await.unwrap_err().kind(), ErrorKind::InvalidData);
    Ok(())
}

#[ringwise::test(seeds = 1)]
async fn only_the_last_group_can_be_torn() -> io::Result<()> {
    // A power cut can leave any earlier watermark.
    fs::write(FILES[3], write_three_segments().await?).await?;
    let mut segment = fs::read(FILES[2]).await?;
    segment[USED_BYTES - 31] ^= 1;
    assert_refused(FILES[2], &segment).await?;
    segment[USED_BYTES - 31] ^= 1;
    segment[USED_BYTES - 30] ^= 1;
    // The later blocks of a torn write must not pass for records once the log has grown up to them.
    segment.extend([1; 5000]);
    fs::write(FILES[2], segment).await?;
    assert_eq!(recover().await?.len(), 5);
    assert!(fs::read(FILES[2]).await?[USED_BYTES - 30..].iter().all(|byte| *byte == 0));
    Ok(())
}

#[ringwise::test(seeds = 1)]
async fn newer_format_is_refused() -> io::Result<()> {
    write_three_segments().await?;
    let mut segment = fs::read(FILES[2]).await?;
    segment[28] += 1;
    let checksum = crc32fast::hash(&segment[..60]);
    segment[60..64].copy_from_slice(&checksum.to_le_bytes());
    fs::write(FILES[2], segment).await?;
    assert_eq!(recover().await.unwrap_err().kind(), ErrorKind::Unsupported);
    Ok(())
}
