//! The encoding of a batch of published messages. Each message begins with a byte that is 1 for SPUBLISH and 0 for PUBLISH. The channel and
//! the payload follow, each preceded by its length.

use dht_data::keyspace::directory::TopicKind;
use dht_data::values::varint;

pub(super) fn write(kind: TopicKind, channel: &[u8], message: &[u8], into: &mut Vec<u8>) {
    into.push((kind == TopicKind::ShardChannel).into());
    for bytes in [channel, message] {
        varint::write(bytes.len() as u64, into);
        into.extend_from_slice(bytes);
    }
}

/// Removes the first message from a batch, and returns its kind, its channel and its payload.
pub(crate) fn read<'a>(batch: &mut &'a [u8]) -> Option<(TopicKind, &'a [u8], &'a [u8])> {
    let kind = if *batch.split_off_first()? == 0 { TopicKind::Channel } else { TopicKind::ShardChannel };
    let mut read_bytes = || {
        let (length, prefix) = varint::read(*batch)?;
        *batch = &batch[prefix..];
        batch.split_off(..usize::try_from(length).ok()?)
    };
    Some((kind, read_bytes()?, read_bytes()?))
}
