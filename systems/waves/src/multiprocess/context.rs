//! The service's context in multi-process mode. It redirects messages for other cores to other processes.

use super::delivery::{Deliveries, Delivery};
use super::packet::Packet;
use crate::message::{Cx, Message};
use machine::{
    Address, Blob, ChildId, Command, ConnId, Context, CoreId, Dial, Input, Instant, ListenerId, LogPosition,
    Now, Peer, Progress, Seed, ShardInfo, Signal, Ticket, TimerId, TlsRole, TlsSession, User, Work,
};
use std::net::SocketAddr;

/// Wraps the runtime's context, so that the service sees its process as one core among many.
pub(super) struct MemberContext<'a, C> {
    pub(super) cx: &'a mut C,
    pub(super) shard: ShardInfo,
    pub(super) deliveries: &'a mut Deliveries,
    pub(super) is_complete: &'a mut bool,
}

/// Defines methods that delegate to the process's own context.
macro_rules! delegate {
    ($($method:ident($($name:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        $(fn $method(&mut self, $($name: $type),*) $(-> $result)? {
            self.cx.$method($($name),*)
        })*
    };
}

impl<C: Cx> Context for MemberContext<'_, C> {
    type Message = Message;

    fn shard(&self) -> ShardInfo {
        self.shard
    }

    fn seed(&self) -> Seed {
        self.cx.seed().derive("member", u64::from(self.shard.core.0))
    }

    fn send_parts(&mut self, to: Peer, message: &Message, blob: Option<Blob>) {
        let Peer::Core(CoreId(member)) = to else { unreachable!("there is only one node") };
        self.deliveries.push_back(Delivery::To(member, Packet::new(message, blob)));
    }

    /// Reports unlimited space, because there are no queues between cores in this mode. Messages wait in the connections to other
    /// processes instead.
    fn core_queue_free(&self, _core: CoreId) -> usize {
        usize::MAX
    }

    /// Only records that the service has finished. The process must not exit until its child processes have exited.
    fn shutdown_complete(&mut self) {
        *self.is_complete = true;
    }

    fn clocks(&self) -> Now {
        self.cx.clocks()
    }

    fn charge_buffers(&mut self, conn: ConnId, before: usize, after: usize) {
        self.cx.charge_buffers(conn, before, after);
    }

    fn writable_bytes(&self, conn: ConnId) -> usize {
        self.cx.writable_bytes(conn)
    }

    fn connections(&self) -> Vec<ConnId> {
        self.cx.connections()
    }

    fn progress(&self, conn: ConnId) -> Progress {
        self.cx.progress(conn)
    }

    fn user(&self, conn: ConnId) -> User {
        self.cx.user(conn)
    }

    fn local_address(&self, conn: ConnId) -> Option<SocketAddr> {
        self.cx.local_address(conn)
    }

    fn is_tls(&self, conn: ConnId) -> bool {
        self.cx.is_tls(conn)
    }

    fn tls_session(&self, conn: ConnId) -> Option<TlsSession> {
        self.cx.tls_session(conn)
    }

    fn snapshot_bytes_free(&self) -> usize {
        self.cx.snapshot_bytes_free()
    }

    delegate! {
        write(conn: ConnId, bytes: &[u8]);
        write_blob(conn: ConnId, blob: Blob);
        pause(conn: ConnId);
        resume(conn: ConnId);
        close_write(conn: ConnId);
        close(conn: ConnId);
        abort(conn: ConnId);
        dial(dial: Dial) -> ConnId;
        listen(at: impl Into<Address>) -> ListenerId;
        listen_tls(at: impl Into<Address>) -> ListenerId;
        start_link_tls(conn: ConnId, role: TlsRole, input: &mut Input<'_>);
        set_timer_at(timer: TimerId, at: impl Into<Option<Instant>>);
        append_record(record: &[u8]) -> LogPosition;
        write_snapshot(part: &[u8]);
        commit_snapshot(upto: LogPosition);
        abort_snapshot();
        run_blocking(ticket: Ticket, work: Work);
        spawn(command: Command) -> ChildId;
        signal(child: ChildId, signal: Signal);
        adopt(child: ChildId);
        export_state(state: &[u8]);
        reload_config();
        collect_metrics(ticket: Ticket);
        fail(why: &str);
    }
}
