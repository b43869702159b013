//! The additions to RESP on a pipe that leads to the leader of a shard.

use dht_data::commands::needs::PIPE_COMMAND;
use dht_data::sharding::ShardId;
use wire::resp::write_request;

/// A request that the forwarding node sends on its own behalf. The permissions of the pipe's client do not apply to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Control {
    /// Makes the leader resume executing requests on the slots for which it has sent a `Decline` on this pipe. There is no reply.
    Resume = 0,
    /// UNWATCH without a reply.
    Unwatch = 1,
    /// MULTI without a reply.
    Multi = 2,
    /// Asks for the [digest](super::gathering::digest) of the slots that the shard serves.
    Digest = 3,
}

impl Control {
    pub(crate) fn write(self, into: &mut Vec<u8>) {
        write_request(into, &[PIPE_COMMAND, &[self as u8]]);
    }

    /// Parses the words that follow the command's name.
    pub(crate) fn parse(words: &[&[u8]]) -> Option<Self> {
        let [[code]] = words else { return None };
        [Self::Resume, Self::Unwatch, Self::Multi, Self::Digest]
            .into_iter()
            .find(|known| *known as u8 == *code)
    }
}

/// The reply to a request that the leader has not executed, because its shard does not serve the slot. This is not an ordinary error reply,
/// because an error would not prove that nothing was executed: a script can write and then return any error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Decline<'a> {
    pub(crate) owner: ShardId,
    /// If the declined command was already blocked, this is the request that continues its wait on the slot's new owner. Otherwise it is
    /// empty.
    pub(crate) continuation: &'a [u8],
}

impl<'a> Decline<'a> {
    /// The first byte of an encoded decline. The owner and the length of the continuation follow it. This byte differs from the first byte
    /// of any RESP reply, and from the `Farewell` bytes that end a pipe.
    pub(crate) const MARK: u8 = 0xfc;
    const HEADER: usize = 7;

    pub(crate) fn encode(self) -> Vec<u8> {
        let length = self.continuation.len() as u32;
        [&[Self::MARK][..], &self.owner.0.to_le_bytes(), &length.to_le_bytes(), self.continuation].concat()
    }

    /// Returns the decline at the start of `bytes` and its length, or `None` if it is incomplete.
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<(Self, usize)> {
        let (owner, rest) = bytes.get(1..)?.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let continuation = rest.get(..u32::from_le_bytes(*length) as usize)?;
        let owner = ShardId(u16::from_le_bytes(*owner));
        Some((Self { owner, continuation }, Self::HEADER + continuation.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decline_is_decoded_only_when_it_is_complete() {
        let decline = Decline { owner: ShardId(300), continuation: b"request" };
        let bytes = decline.encode();
        assert!((0..bytes.len()).all(|length| Decline::decode(&bytes[..length]).is_none()));
        assert_eq!(Decline::decode(&[&bytes[..], b"+OK\r\n"].concat()), Some((decline, bytes.len())));
    }
}
