//! The wire format of binary messages between processes: a header with the network's secret key, the message as serialized by
//! rkyv (the *archive*), and an optional blob.
//!
//! | bytes | content |
//! |---|---|
//! | 4 | `RWT1` |
//! | 16 | the key |
//! | 2 | the sender's number |
//! | 8 | the sender's clock: [`SharedClock::origin_us`] |
//! | 1 | whether there is a blob |
//! | 4 | the length of the archive |
//! | | the archive, then the blob |
//!
//! Numbers are little-endian.

use super::config::Key;
use crate::message::{ArchivedMessage, Message};
use crate::wave::json::SharedClock;
use crate::wave::message::to_native;
use machine::message::{Batch, Message as _};
use machine::{Blob, Instant};

const MAGIC: &[u8; 4] = b"RWT1";

#[derive(Debug)]
pub(super) struct Packet {
    batch: Batch,
    pub(super) blob: Option<Blob>,
}

impl Packet {
    pub(super) fn new(message: &Message, blob: Option<Blob>) -> Self {
        let mut batch = Batch::new();
        message.write(&mut batch, blob.is_some());
        Self { batch, blob }
    }

    /// Returns the message, or `None` if the archive is invalid.
    pub(super) fn message(&self) -> Option<&ArchivedMessage> {
        Some(self.batch.heard::<Message>().next()?.ok()?.0)
    }

    pub(super) fn to_bytes(&self, sender: u16, key: &Key, clock: SharedClock) -> Vec<u8> {
        let archive = self.batch.envelopes().next().map_or(&[][..], |envelope| envelope.archive);
        let mut bytes = [&MAGIC[..], key].concat();
        bytes.extend_from_slice(&sender.to_le_bytes());
        bytes.extend_from_slice(&clock.origin_us.to_le_bytes());
        bytes.push(u8::from(self.blob.is_some()));
        bytes.extend_from_slice(&(archive.len() as u32).to_le_bytes());
        bytes.extend_from_slice(archive);
        bytes.extend_from_slice(self.blob.as_deref().unwrap_or_default());
        bytes
    }

    /// Decodes the sender's number and the packet, and converts the packet's timestamps to this process's clock. Returns
    /// `None` if the key or the message is invalid.
    pub(super) fn from_bytes(bytes: &[u8], key: &Key, clock: SharedClock) -> Option<(u16, Self)> {
        let rest = bytes.strip_prefix(MAGIC)?;
        let (their_key, rest) = rest.split_first_chunk::<16>()?;
        // Compare in constant time, so that the timing reveals nothing about the key.
        if their_key.iter().zip(key).fold(0, |sum, (a, b)| sum | (a ^ b)) != 0 {
            return None;
        }
        let (sender, rest) = rest.split_first_chunk::<2>()?;
        let (origin_us, rest) = rest.split_first_chunk::<8>()?;
        let ([has_blob], rest) = rest.split_first_chunk::<1>()?;
        let (len, rest) = rest.split_first_chunk::<4>()?;
        let (archive, blob) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        let their_clock = SharedClock { origin_us: u64::from_le_bytes(*origin_us) };
        let mut batch = Batch::new();
        batch.carry(archive, *has_blob != 0);
        let blob = (*has_blob != 0).then(|| Blob::from(blob.to_vec()));
        let packet = Self { batch, blob };
        let packet = match packet.message()? {
            ArchivedMessage::ApplyChange { change, at } => {
                let at = clock.instant(their_clock.to_micros(Instant::from_nanos(at.to_native())));
                Self::new(&Message::ApplyChange { change: to_native(change), at: at.nanos() }, None)
            }
            ArchivedMessage::LiveEvents => {
                let blob = packet.blob.as_deref().map(|events| convert_time(events, their_clock, clock));
                Self { blob, ..packet }
            }
            _ => packet,
        };
        Some((u16::from_le_bytes(*sender), packet))
    }
}

/// Converts the timestamp of live events to this process's clock. The events begin with `{"at_us":NUMBER`.
fn convert_time(events: &[u8], from: SharedClock, to: SharedClock) -> Blob {
    const BEGIN: &[u8] = b"{\"at_us\":";
    let Some(rest) = events.strip_prefix(BEGIN) else { return Blob::from(events.to_vec()) };
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let number: u64 =
        core::str::from_utf8(&rest[..digits]).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
    let here = (number + from.origin_us).saturating_sub(to.origin_us);
    Blob::from([BEGIN, here.to_string().as_bytes(), &rest[digits..]].concat())
}
