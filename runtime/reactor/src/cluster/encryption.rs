//! Switches a link to mutual TLS after the link handshake, if both nodes have [offered TLS](wire::link_tls).

use super::{Handshake, Role};
use crate::context::CoreContext;
use machine::{ConnId, Message, Metrics};
use wire::link_tls::LinkTls;

impl<M> CoreContext<M> {
    /// Returns the TLS mode for new links.
    pub(super) fn link_tls(&self) -> LinkTls {
        self.links.tls_support.effective(self.handshakes.link_tls())
    }

    pub(crate) fn write_link_metrics(&self, into: &mut Metrics) {
        if self.links.config.is_none() {
            return;
        }
        let count = |is_encrypted: bool| {
            let up = self.links.dialled.iter().filter(|link| link.is_up).filter_map(|link| link.conn);
            up.filter(|id| self.connections.tls_stream(*id).is_some() == is_encrypted).count() as i64
        };
        into.gauge("reactor_links_encrypted", "links to other nodes that use mutual TLS", count(true));
        into.gauge("reactor_links_plain", "links to other nodes that are not encrypted", count(false));
    }
}

impl<M: Message> CoreContext<M> {
    /// Handles the end of a link's TLS handshake.
    pub(crate) fn link_is_encrypted(&mut self, id: ConnId) {
        if let Some(Role::Dialled(index, Handshake { theirs: Some((theirs, _)), .. })) =
            self.links.roles.get(&id)
        {
            self.link_is_up(id, *index, theirs.version);
        }
    }
}
