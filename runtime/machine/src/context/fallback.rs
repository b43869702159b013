//! The internal requests and queries for a context that implements only the documented methods, such as a test double.

use super::Context;
use crate::buffer_pressure::BufferPressure;
use crate::event::Address;
use crate::file_io::FileRequest;
use crate::id::{ListenerId, LogPosition};
use crate::reply_queue::Ticket;
use crate::runtime::{RuntimeRequests, RuntimeStatus};
use crate::shortage::ReserveRequest;
use crate::udp::{UdpId, UdpRequest};
use core::fmt::Display;
use core::time::Duration;
use std::net::SocketAddr;

pub(super) struct Fallback<T>(pub(super) T);

impl<C: Context + ?Sized> RuntimeRequests for Fallback<&mut C> {
    fn set_buffer_budget(self, _: usize) {}

    fn descriptor_reserve(self, _: ReserveRequest) {}

    fn end_event_part(self, _: &dyn Display) {}

    fn listen_for_nodes(self, at: impl Into<Address>) -> ListenerId {
        self.0.listen(at)
    }

    fn listen_through_first_core(self, at: SocketAddr) -> ListenerId {
        self.0.listen(at)
    }

    fn append_record_parts(self, parts: &[&[u8]]) -> LogPosition {
        self.0.append_record(&parts.concat())
    }

    fn write_log(self) -> LogPosition {
        LogPosition::default()
    }

    fn sync_log(self) {}

    fn file_request(self, ticket: Ticket, _: FileRequest) {
        panic!("this context cannot execute the file request of {ticket:?}");
    }

    fn udp_request(self, socket: UdpId, _: UdpRequest) {
        panic!("this context cannot execute the request of {socket:?}");
    }

    fn collect_first_core_metrics(self, ticket: Ticket) {
        self.0.collect_metrics(ticket);
    }

    fn begin_shutdown(self) {
        self.0.fail("this context cannot begin a shutdown");
    }
}

impl RuntimeStatus for Fallback<()> {
    fn buffer_pressure(self) -> BufferPressure {
        BufferPressure::Low
    }

    fn busy_time(self) -> Duration {
        Duration::ZERO
    }

    fn idle_cpu_time(self) -> Option<Duration> {
        None
    }
}
