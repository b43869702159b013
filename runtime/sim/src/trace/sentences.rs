//! Describes steps for the authors of `async` code, who know neither the names nor the arguments of a service's events.

use super::Step;
use machine::Ticket;
use machine::file_io::{FileAccess, FileRequest, PathChange};
use machine::id::Key;

/// A message is quoted up to this length, of which its end gets a third.
const QUOTED_BYTES_MAX: usize = 48;

/// Returns what a core does in this step, or `None` if the step is too rare to have a sentence.
pub(super) fn core_step(Step { what, who, detail, .. }: Step) -> Option<String> {
    let connection = connection(Key::from_bits(who));
    Some(match what {
        "on_start" => "starts".into(),
        "on_timer" if who == 0 => "wakes up".into(),
        "on_timer" => format!("wakes up for timer {who}"),
        "on_listen task" => "has an event of a listener".into(),
        "on_open accepted" => format!("accepts {connection}"),
        "on_open dialled" => format!("has opened {connection}"),
        "on_bytes" | "on_bytes held" => format!("receives {detail} bytes on {connection}"),
        "on_end half" => format!("reaches the end of the input on {connection}"),
        "on_peer parcel" => format!("receives a message from core {who}"),
        "on_stored file" if detail == 0 => format!("learns that disk request {who} has failed"),
        "on_stored file" => format!("learns that disk request {who} is complete"),
        "on_gathered work" => "receives the result of a blocking closure".into(),
        "on_gathered addresses" => "has looked up a host name".into(),
        "on_order drain" => "begins to shut down".into(),
        _ => format!("loses {connection}: {}", what.strip_prefix("on_end ")?),
    })
}

/// The index of a connection is reused, so its generation follows.
fn connection(Key { index, generation }: Key) -> String {
    format!("connection {index}.{generation}")
}

pub(crate) fn message(bytes: &[u8], receiver: &str, conn: Key, peer: Option<Key>) -> String {
    let quoted = if bytes.len() <= QUOTED_BYTES_MAX {
        format!("\"{}\"", bytes.escape_ascii())
    } else {
        let (start, end) = (&bytes[..QUOTED_BYTES_MAX * 2 / 3], &bytes[bytes.len() - QUOTED_BYTES_MAX / 3..]);
        format!("{} bytes, \"{}\"...\"{}\",", bytes.len(), start.escape_ascii(), end.escape_ascii())
    };
    let peer = peer.map(|peer| format!(" (there {})", connection(peer))).unwrap_or_default();
    format!("sends {quoted} on {} to {receiver}{peer}", connection(conn))
}

pub(crate) fn file_request(ticket: Ticket, request: &FileRequest) -> String {
    let text = match request {
        FileRequest::Open(file, path, _) => format!("open {path:?} as file {}", file.0),
        FileRequest::Access(file, access) => format!("{} file {}", file_access(access), file.0),
        FileRequest::Close(file) => format!("close file {}", file.0),
        FileRequest::Query(path, _) => format!("read {path:?}"),
        FileRequest::Change(path, PathChange::Write(bytes)) => {
            format!("write {} bytes to {path:?}", bytes.len())
        }
        FileRequest::Change(path, PathChange::Rename { to, .. }) => format!("rename {path:?} to {to:?}"),
        FileRequest::Change(path, PathChange::CreateDirectory | PathChange::CreateDirectories { .. }) => {
            format!("create the directory {path:?}")
        }
        FileRequest::Change(
            path,
            PathChange::RemoveFile | PathChange::RemoveDirectory | PathChange::RemoveRecursively,
        ) => format!("remove {path:?}"),
    };
    format!("disk request {}: {text}", ticket.0)
}

fn file_access(access: &FileAccess) -> String {
    let transfer = |verb, length: usize, offset| format!("{verb} {length} bytes at offset {offset} of");
    match access {
        FileAccess::Read { offset, length, .. } => transfer("read", *length, offset),
        FileAccess::Write { offset, bytes } => transfer("write", bytes.len(), offset),
        FileAccess::WriteParts { offset, parts } => {
            transfer("write", parts.iter().map(|part| part.len()).sum(), offset)
        }
        FileAccess::Blocks { is_write, offset, range, .. } => {
            transfer(if *is_write { "write" } else { "read" }, range.len(), offset)
        }
        FileAccess::Sync { .. } => "sync".into(),
        FileAccess::Status => "read the metadata of".into(),
        FileAccess::SetLength(length) => format!("set the length {length} for"),
        FileAccess::Allocate(length) => format!("preallocate {length} bytes for"),
        FileAccess::PunchHole(range) => format!("punch a hole at {range:?} in"),
        FileAccess::TryLock(Some(_)) => "lock".into(),
        FileAccess::TryLock(None) => "unlock".into(),
    }
}
