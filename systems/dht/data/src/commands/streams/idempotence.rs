//! Idempotent producers: the options IDMP and IDMPAUTO of XADD, XCFGSET and XIDMPRECORD.

use super::parse::{self, is_option};
use crate::commands::args::Args;
use crate::config::message_window::MessageWindow;
use crate::keyspace::Keyspace;
use crate::keyspace::streams::StreamEditor;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::stream::Message;
use smallvec::SmallVec;
use twox_hash::XxHash3_128;

/// `IDMP producer name` or `IDMPAUTO producer`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Idempotence<'r> {
    producer: &'r [u8],
    name: Option<&'r [u8]>,
}

impl<'r> Idempotence<'r> {
    /// Parses the option at `index` into `parsed`, and advances past it. Returns false if that word is not such an option.
    #[inline]
    pub(super) fn parse_option(
        parsed: &mut Option<Self>,
        args: &Args<'r>,
        index: &mut usize,
    ) -> Result<bool> {
        let name = args.get(*index + 2).filter(|_| args.is(*index, "IDMP"));
        if name.is_none() && !is_option(args, *index, "IDMPAUTO") {
            return Ok(false);
        }
        let producer = args.at(*index + 1);
        *index += 2 + usize::from(name.is_some());
        let reason = match (parsed.replace(Self { producer, name }), producer, name) {
            (Some(_), ..) => "ERR syntax error, IDMP/IDMPAUTO specified multiple times",
            (_, [], None) => "ERR syntax error, IDMPAUTO requires a non-empty producer ID",
            (_, [], Some(_)) => "ERR syntax error, IDMP requires a non-empty producer ID",
            (_, _, Some([])) => "ERR syntax error, IDMP requires a non-empty idempotent ID",
            _ => return Ok(true),
        };
        Err(reason.into())
    }

    /// Identifies the message whose fields and values are `words`. `digest` provides the space for an automatic name.
    pub(super) fn message(self, words: &[&[u8]], digest: &'r mut [u8; 16]) -> Message<'r> {
        if self.name.is_none() {
            *digest = digest_of(words);
        }
        Message { producer: self.producer, name: self.name.unwrap_or(digest) }
    }
}

/// Hashes fields and values regardless of the order of the fields. The result equals that of Redis 8.8, so that a retry is still
/// recognized after the stream has moved from or to Redis.
fn digest_of(words: &[&[u8]]) -> [u8; 16] {
    let halves = |number: u128| [number as u64, (number >> 64) as u64];
    let mut sums = [0u64; 2];
    let mut parity = 0;
    let mut bytes = SmallVec::<u8, 256>::new();
    for &[field, value] in words.as_chunks().0 {
        bytes.clear();
        for part in [field, &(field.len() as u64).to_le_bytes(), value] {
            bytes.extend_from_slice_copy(part);
        }
        let hash = XxHash3_128::oneshot(&bytes);
        sums.iter_mut().zip(halves(hash)).for_each(|(sum, half)| *sum = sum.wrapping_add(half));
        parity ^= hash;
    }
    let [low, high] = halves(parity).map(|half| half.rotate_left(1));
    (u128::from(sums[0] ^ high) | u128::from(sums[1] ^ low) << 64).to_le_bytes()
}

/// Lets `edit` change the producers of an existing stream, and replies with OK.
fn edit_producers(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    edit: impl FnOnce(&mut StreamEditor<'_, '_>) -> Result,
) -> Result {
    let key = args.key(1, keyspace);
    if !keyspace.exists(key) {
        return Err(Error::NO_SUCH_KEY);
    }
    keyspace.edit_stream(key, edit)??;
    reply.ok();
    Ok(())
}

/// `XCFGSET key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]`.
pub(super) fn xcfgset(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    edit_producers(args, keyspace, reply, |editor| {
        let old = editor.stream().window();
        let new = parse_window(args, old)?;
        if new != old {
            editor.set_window(new);
        }
        Ok(())
    })
}

fn parse_window(args: &Args<'_>, old: MessageWindow) -> Result<MessageWindow> {
    const OPTIONS: [(&str, u32, &str); 2] = [
        ("IDMP-DURATION", MessageWindow::MAX.duration_s, "seconds"),
        ("IDMP-MAXSIZE", MessageWindow::MAX.size_max, "entries"),
    ];
    let mut values = [None; 2];
    for index in (2..args.len()).step_by(2) {
        let mut options = OPTIONS.into_iter().zip(&mut values);
        let ((name, max, unit), value) =
            options.find(|((name, ..), _)| is_option(args, index, name)).ok_or(Error::SYNTAX)?;
        if value.is_some() {
            return Err(format!("ERR {name} specified multiple times").into());
        }
        let number = u32::try_from(args.integer(index + 1)?).ok().filter(|number| (1..=max).contains(number));
        *value = Some(number.ok_or_else(|| format!("ERR {name} must be between 1 and {max} {unit}"))?);
    }
    match values {
        [None, None] => Err("ERR At least one parameter must be specified".into()),
        [duration_s, size_max] => Ok(MessageWindow {
            duration_s: duration_s.unwrap_or(old.duration_s),
            size_max: size_max.unwrap_or(old.size_max),
        }),
    }
}

/// `XIDMPRECORD key producer name id`, with which exports and append-only files recreate a remembered message.
pub(super) fn xidmprecord(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let id = parse::id(args.at(4))?;
    let message = match (args.at(2), args.at(3)) {
        ([], _) => return Err("ERR producer ID must be non-empty".into()),
        (_, []) => return Err("ERR idempotent ID must be non-empty".into()),
        (producer, name) => Message { producer, name },
    };
    let now_ms = keyspace.clock_ms;
    let is_replay = keyspace.is_replay();
    edit_producers(args, keyspace, reply, |editor| {
        editor.stream().entries().get(id).ok_or("ERR No such message in stream")?;
        match editor.stream().entry_of(message, now_ms) {
            Some(known) if known == id => {}
            Some(_) if !is_replay => {
                return Err("ERR IID already exists for this producer with a different stream ID".into());
            }
            _ => editor.remember(message, id),
        }
        Ok(())
    })
}
