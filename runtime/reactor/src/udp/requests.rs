//! Starts the requests of UDP sockets, and handles the completions of their polls.

use super::{SharedSocket, Socket};
use crate::context::{CoreContext, PendingEvent};
use crate::io_uring::{Op, Tag};
use machine::udp::{BATCH_MAX, Datagram, UdpBinding, UdpEvent, UdpId, UdpRequest};
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::Arc;

impl<M> CoreContext<M> {
    pub(crate) fn start_udp_request(&mut self, id: UdpId, request: UdpRequest) {
        // An exiting core has closed the sockets, and delivers no more events.
        if self.lifecycle.is_ending() {
            return;
        }
        match request {
            UdpRequest::Bind { at, is_shared } => self.bind_udp(id, at, is_shared),
            UdpRequest::Connect(to) => {
                let connected = self.udp.get(id).connect(to);
                self.pending.push_back(PendingEvent::Udp(id, UdpEvent::Connected(connected.map(Box::new))));
            }
            UdpRequest::SetOptions(options) => self.udp.get(id).set_options(options),
            UdpRequest::Receive => {
                let socket = self.udp.get(id);
                assert!(!socket.is_receiving, "a socket has one receive at a time");
                socket.is_receiving = true;
                self.ring.poll_once(socket.socket.0.as_raw_fd(), libc::POLLIN, tag_of(Op::UdpReadable, id));
            }
            UdpRequest::Send(datagram) => self.send_datagram(id, datagram),
            UdpRequest::Close => self.close_udp(id),
        }
    }

    fn bind_udp(&mut self, id: UdpId, at: SocketAddr, is_shared: bool) {
        let has_port = |socket: &Socket| socket.is_closing && socket.address.port() == at.port();
        if at.port() != 0 && self.udp.sockets.values().any(has_port) {
            self.udp.postponed.insert(id, UdpRequest::Bind { at, is_shared });
            return;
        }
        let bound = Socket::bind(at, is_shared).map(|socket| {
            let socket = self.udp.sockets.entry(id).or_insert(socket);
            Box::new(UdpBinding {
                address: socket.address,
                options: socket.initial_options(),
                direct: Some(Arc::<SharedSocket>::downgrade(&socket.socket)),
            })
        });
        self.pending.push_back(PendingEvent::Udp(id, UdpEvent::Bound(bound)));
    }

    fn send_datagram(&mut self, id: UdpId, datagram: Datagram) {
        let socket = self.udp.get(id);
        assert!(socket.unsent.is_none(), "a socket has one send at a time");
        if let Some(result) = socket.try_send(&datagram) {
            return self.pending.push_back(PendingEvent::Udp(id, UdpEvent::Sent(result)));
        }
        socket.unsent = Some(datagram);
        self.ring.poll_once(socket.socket.0.as_raw_fd(), libc::POLLOUT, tag_of(Op::UdpWritable, id));
    }

    pub(crate) fn udp_readable(&mut self, tag: Tag, result: i32) {
        let id = id_of(tag);
        let socket = self.udp.get(id);
        socket.is_receiving = false;
        if socket.is_closing {
            return self.close_udp(id);
        }
        let batch = Vec::from_iter((result < 0).then(|| Err(io::Error::from_raw_os_error(-result))));
        self.pending.push_back(PendingEvent::Udp(id, UdpEvent::Received(batch)));
    }

    pub(crate) fn udp_writable(&mut self, tag: Tag, result: i32) {
        let id = id_of(tag);
        let socket = self.udp.get(id);
        let datagram = socket.unsent.take().expect("the poll belongs to a datagram");
        socket.sends_left = BATCH_MAX;
        if socket.is_closing {
            self.close_udp(id);
        } else if result < 0 {
            let error = io::Error::from_raw_os_error(-result);
            self.pending.push_back(PendingEvent::Udp(id, UdpEvent::Sent(Err(error))));
        } else {
            self.send_datagram(id, datagram);
        }
    }

    /// Cancels one poll of a socket, whose completion calls this again. Closes the socket when no poll is left.
    fn close_udp(&mut self, id: UdpId) {
        self.udp.postponed.remove(&id);
        let Some(socket) = self.udp.sockets.get_mut(&id) else { return };
        socket.is_closing = true;
        if socket.is_receiving {
            self.ring.cancel(tag_of(Op::UdpReadable, id));
        } else if socket.unsent.is_some() {
            self.ring.cancel(tag_of(Op::UdpWritable, id));
        } else {
            self.udp.sockets.remove(&id);
            for (id, request) in std::mem::take(&mut self.udp.postponed) {
                self.start_udp_request(id, request);
            }
        }
    }

    /// Ends all polls. The kernel tears a ring down in the background, so a poll would keep its port bound after the exit.
    pub(crate) fn close_all_udp(&mut self) {
        self.udp.postponed.clear();
        let ids: Vec<UdpId> = self.udp.sockets.keys().copied().collect();
        ids.into_iter().for_each(|id| self.close_udp(id));
    }
}

fn tag_of(op: Op, id: UdpId) -> Tag {
    Tag::new(op, id.0 as u32, (id.0 >> 32) as u32)
}

fn id_of(tag: Tag) -> UdpId {
    UdpId(u64::from(tag.generation) << 32 | u64::from(tag.index))
}
