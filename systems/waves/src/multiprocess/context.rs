//! The service's context in multi-process mode. It redirects messages for other cores to other processes.

use super::delivery::{Deliveries, Delivery};
use super::packet::Packet;
use crate::message::{Cx, Message};
use machine::task_sockets::TaskSockets;
use machine::{
    Address, Blob, ConnId, Context, CoreId, Dial, Input, Instant, Now, Parcel, Peer, Progress,
    RuntimeRequests, RuntimeStatus, Seed, ShardInfo, TlsRole, TlsSession, User,
};
use std::fs::File;
use std::net::SocketAddr;
use std::ops::{DerefMut, Range};
use std::sync::Arc;

/// Wraps the runtime's context, so that the service sees its process as one core among many.
pub(super) struct MemberContext<'a, C> {
    pub(super) cx: &'a mut C,
    pub(super) shard: ShardInfo,
    pub(super) deliveries: &'a mut Deliveries,
    pub(super) is_complete: &'a mut bool,
}

/// Defines methods that delegate to the process's own context.
macro_rules! delegate {
    ($(fn $name:ident(&self $(, $argument:ident: $type:ty)*) -> $result:ty;)*) => {
        $(fn $name(&self $(, $argument: $type)*) -> $result { self.cx.$name($($argument),*) })*
    };
    ($(fn $name:ident(&mut self $(, $argument:ident: $type:ty)*) $(-> $result:ty)?;)*) => {
        $(fn $name(&mut self $(, $argument: $type)*) $(-> $result)? { self.cx.$name($($argument),*) })*
    };
}

impl<C> machine::context::Sealed for MemberContext<'_, C> {}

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

    fn send_parcel(&mut self, _: CoreId, _: Parcel) {
        unreachable!("a parcel cannot be sent between processes");
    }

    fn send_parcel_lazily(&mut self, core: CoreId, parcel: Parcel) {
        self.send_parcel(core, parcel);
    }

    /// The id of a connection does not identify its process, so calls cannot be forwarded.
    fn forwarding_shard(&self) -> Option<ShardInfo> {
        None
    }

    /// A connection stays in its process.
    fn move_connection(&mut self, _: ConnId, _: &Address, _: CoreId) -> bool {
        false
    }

    fn transfer_connection(&mut self, _: ConnId, _: CoreId, state: Parcel) -> Result<(), Parcel> {
        Err(state)
    }

    /// Has no effect, because the only real core of this process keeps all connections that it accepts.
    fn set_accepting_cores(&mut self, _: Range<u16>) {}

    delegate! {
        fn clocks(&self) -> Now;
        fn runtime_status(&self) -> impl RuntimeStatus;
        fn can_write_files(&self, conn: ConnId) -> bool;
        fn writable_bytes(&self, conn: ConnId) -> usize;
        fn progress(&self, conn: ConnId) -> Progress;
        fn is_delivering(&self, closed_by: Instant) -> bool;
        fn user(&self, conn: ConnId) -> User;
        fn carrier(&self, conn: ConnId) -> ConnId;
        fn local_address(&self, conn: ConnId) -> Option<SocketAddr>;
        fn is_tls(&self, conn: ConnId) -> bool;
        fn tls_session(&self, conn: ConnId) -> Option<TlsSession>;
        fn connections(&self) -> Vec<ConnId>;
    }

    delegate! {
        fn write(&mut self, conn: ConnId, bytes: &[u8]);
        fn write_blob(&mut self, conn: ConnId, blob: Blob);
        fn write_through(&mut self, conn: ConnId, bytes: &[u8]);
        fn write_file(&mut self, conn: ConnId, file: Arc<File>, range: Range<u64>);
        fn charge_buffers(&mut self, conn: ConnId, before: usize, after: usize);
        fn send_when_stalled(&mut self, conn: ConnId, heartbeat: Option<&[u8]>);
        fn start_link_tls(&mut self, conn: ConnId, role: TlsRole, input: &mut Input<'_>);
        fn pause(&mut self, conn: ConnId);
        fn resume(&mut self, conn: ConnId);
        fn keep_input_after_reset(&mut self, conn: ConnId);
        fn close_write(&mut self, conn: ConnId);
        fn close(&mut self, conn: ConnId);
        fn abort(&mut self, conn: ConnId);
        fn dial_with_protocol(&mut self, dial: Dial, protocol: &str) -> ConnId;
        fn runtime_requests(&mut self) -> impl RuntimeRequests;
        fn task_sockets(&mut self) -> impl DerefMut<Target = dyn TaskSockets + '_>;
    }
}
