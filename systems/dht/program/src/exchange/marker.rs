//! The first and the last command of an export.
//!
//! A file that is truncated between two commands looks complete. An export therefore starts with a begin marker, and an
//! import that finds this marker also requires the end marker. Both are `ECHO` commands, which any server accepts and which
//! change nothing, so the file remains valid input for `redis-cli --pipe`.

use wire::resp::write_request;

const BEGIN: &str = "dht export: begin";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Marker {
    Begin,
    End {
        /// The number of keys that the source had and the export does not contain.
        left_out: u64,
        /// The CRC-64 of all bytes between the two markers.
        checksum: u64,
    },
}

impl Marker {
    /// Returns the marker as a RESP command.
    pub(super) fn to_command(self) -> Vec<u8> {
        let text = match self {
            Self::Begin => BEGIN.to_owned(),
            Self::End { left_out, checksum } => {
                format!("dht export: end left-out={left_out} crc64={checksum:016x}")
            }
        };
        let mut command = Vec::new();
        write_request(&mut command, &[b"ECHO", text.as_bytes()]);
        command
    }

    /// Parses the argument of an `ECHO` command.
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        if text == BEGIN {
            return Some(Self::Begin);
        }
        let (left_out, checksum) = text.strip_prefix("dht export: end left-out=")?.split_once(" crc64=")?;
        Some(Self::End {
            left_out: left_out.parse().ok()?,
            checksum: u64::from_str_radix(checksum, 16).ok()?,
        })
    }
}
