//! Messages to and from other nodes.

use super::Role;
use crate::connections::InputBuffer;
use crate::context::CoreContext;
use machine::message::{Batch, Message};
use machine::{Blob, ConnId, CoreId, DisconnectReason, NodeId, Peer};
use std::collections::BTreeMap;
use wire::Outcome;
use wire::link;

impl<M: Message> CoreContext<M> {
    /// Processes input from a link and returns the unconsumed remainder.
    pub(crate) fn receive_from_node(&mut self, id: ConnId, mut input: InputBuffer) -> InputBuffer {
        loop {
            let Some(role) = self.links.roles.get(&id) else { return input };
            let read = match role {
                Role::Dialled(index, _) if self.links.dialled[*index].is_up => {
                    // After the handshake, the accepting node must send nothing on this connection.
                    if input.is_empty() { Ok(0) } else { Err(DisconnectReason::Broken) }
                }
                Role::Dialled(..) => self.read_acceptor(id, input.bytes()),
                Role::Accepting(_) => self.read_dialler(id, input.bytes()),
                Role::Accepted(peer, number) => self.relay_messages((*peer, *number), input.bytes()),
            };
            match read {
                Ok(0) => return input,
                Ok(consumed) => input.consume(consumed),
                Err(reason) => {
                    self.disconnect(id, reason);
                    return input;
                }
            }
            if input.is_empty() {
                return input;
            }
        }
    }

    /// Forwards complete messages to their destination cores. Returns the number of bytes consumed.
    fn relay_messages(&mut self, from: (Peer, Option<u64>), bytes: &[u8]) -> Result<usize, DisconnectReason> {
        let limits = self.limits.link;
        let mut consumed = 0;
        let mut by_core: BTreeMap<u16, (Batch, Vec<Blob>)> = BTreeMap::new();
        loop {
            match link::read(&bytes[consumed..], &limits) {
                Outcome::Partial { .. } => break,
                Outcome::Fault(_) => return Err(DisconnectReason::Broken),
                Outcome::Done { value, used } => {
                    if value.to >= self.shard.cores {
                        return Err(DisconnectReason::Broken);
                    }
                    let (batch, blobs) = by_core.entry(value.to).or_default();
                    batch.carry(value.archive, value.blob.is_some());
                    blobs.extend(value.blob.map(|blob| Blob::from(blob.to_vec())));
                    consumed += used;
                }
            }
        }
        for (to, (batch, blobs)) in by_core {
            // Validate the messages here, because the destination core trusts them like local messages.
            if batch.heard::<M>().any(|message| message.is_err()) {
                return Err(DisconnectReason::Broken);
            }
            self.channels.relay(from, CoreId(to), batch, blobs);
        }
        Ok(consumed)
    }

    pub(crate) fn send_over_link(&mut self, node: NodeId, core: CoreId, message: &M, blob: Option<Blob>) {
        let up = self.links.dialled.iter().find(|link| link.node == node && link.is_up);
        let Some(id) = up.and_then(|link| link.conn) else { return self.links.warn_if_unknown(node) };
        let mut batch = Batch::new();
        message.write(&mut batch, blob.is_some());
        let envelope = batch.envelopes().next().expect("the batch contains the message");
        let header = link::header(core.0, envelope.archive.len(), blob.as_ref().map(|blob| blob.len()));
        self.queue_bytes(id, &header);
        self.queue_bytes(id, envelope.archive);
        if let Some(blob) = blob {
            self.queue_blob(id, blob);
        }
        self.watch_links();
        if self.connections.unsent_bytes(id) > self.limits.link_max {
            self.disconnect(id, DisconnectReason::BufferLimit);
        }
    }
}
