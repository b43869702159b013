//! Reads the file of `--replay`.

use super::capture::Capture;
use super::capture_builder::build;
use super::scripts::Scripts;
use crate::options::text_file::{decode_text, read_bytes_up_to};
use std::path::Path;

/// The capture is held in memory, where it needs several times its size while it is parsed.
const FILE_BYTES_MAX: u64 = 1 << 30;

impl Capture {
    /// Reads a capture, and adds the scripts that it needs to `scripts`. `database` replaces the capture's only database.
    pub(super) fn read(file: &Path, scripts: &mut Scripts, database: Option<u32>) -> Result<Self, String> {
        Self::parse(read_bytes_up_to(file, FILE_BYTES_MAX)?, scripts, database)
    }

    pub(super) fn parse(text: Vec<u8>, scripts: &mut Scripts, database: Option<u32>) -> Result<Self, String> {
        if text.starts_with(b"\x1f\x8b") {
            return Err("the file is compressed: unpack it with gunzip".to_owned());
        }
        let mut capture = build(decode_text(&text)?.as_bytes(), scripts)?;
        let Some(start) = capture.requests.first().map(|request| request.offset) else {
            return Err(
                "it has no command to replay: save the output of `redis-cli monitor` unchanged".to_owned()
            );
        };
        capture.requests.iter_mut().for_each(|request| request.offset -= start);
        match (database, capture.databases.len()) {
            (None, _) => {}
            (Some(_), 1) => {
                capture.databases.clear();
                capture.requests.iter_mut().for_each(|request| request.database = None);
            }
            (Some(_), count) => {
                return Err(format!("it uses {count} databases, so the target must not name one"));
            }
        }
        Ok(capture)
    }
}
