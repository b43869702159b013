//! Aliases and adapters that provide the API of earlier releases on top of the current API, so that existing services
//! keep working. If an item's documentation is just a name, that name is the item's current equivalent. Do not add new features here.

use crate::blob::Blob;
use crate::closing::Progress;
use crate::context::Context;
use crate::event::{
    Address, ChildEvent, Command, Dial, DisconnectReason, LinkEvent, Listening, Opened, Recovered, Signal,
    StorageEvent, User,
};
use crate::forward::ForwardedCall;
use crate::id::{ChildId, ConnId, CoreId, ListenerId, NodeId, Peer, TimerId};
use crate::input::Input;
use crate::message::{Archived, Message};
use crate::metrics::Metrics;
use crate::reply_queue::{Piece, ReplyQueue, Ticket};
use crate::rng::Rng;
use crate::service::Service;
use crate::time::{Instant, Now};
use hdrhistogram::Histogram;
use std::borrow::Cow;

pub use crate::id::{LogPosition as LogMark, ShardInfo as Seat};
pub use crate::metrics::Metrics as Gauges;
pub use crate::reply_queue::ReplyQueue as Pipeline;
pub use crate::rng::{Rng as Stream, Seed as Chance};
pub use crate::timers::Timers as Deadlines;
pub use crate::timing::EventTiming as Spent;

/// The former name of the `metrics` module.
pub mod gauges {
    pub use crate::metrics::{Entry, Metrics as Gauges, Value};
}
/// The former name of the `timers` module.
pub mod deadlines {
    pub use crate::timers::Timers as Deadlines;
}
/// The former name of the `reply_queue` module.
pub mod pipeline {
    pub use crate::reply_queue::{Piece, ReplyQueue as Pipeline, Ticket};
}
/// The former name of the `rng` module.
pub mod chance {
    pub use crate::rng::{Rng as Stream, Seed as Chance};
}
/// The former name of the `timing` module.
pub mod spent {
    pub use crate::timing::{Event, EventTiming as Spent};
}
/// The former module of `Order`.
pub mod order {
    pub use super::Order;
}
/// The former module of the traits `Shard` and `Outbox`. Their successors are in `service` and `context`.
pub mod shard {
    pub use super::{Outbox, Shard};
}

/// Defines an enum with the former variant names, and a conversion from the current enum.
macro_rules! renamed_enum {
    ($(#[$about:meta])* $old:ident $(<$life:lifetime>)? from $new:ident {
        $($was:ident $(($value:ident: $type:ty))? => $is:ident,)*
    }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $old $(<$life>)? {
            $(#[doc = concat!("[`", stringify!($new), "::", stringify!($is), "`].")] $was $(($type))?,)*
        }

        impl $(<$life>)? From<$new $(<$life>)?> for $old $(<$life>)? {
            fn from(new: $new $(<$life>)?) -> Self {
                match new {
                    $($new::$is $(($value))? => Self::$was $(($value))?,)*
                }
            }
        }
    };
}

renamed_enum! {
    /// The former version of [`DisconnectReason`].
    #[derive(Hash, PartialOrd, Ord)]
    Why from DisconnectReason {
        Closed => Closed,
        Reset => Reset,
        Refused => Refused,
        Unreachable => Unreachable,
        TimedOut => TimedOut,
        Overfull => BufferLimit,
        Untrusted => Untrusted,
        Exhausted => Exhausted,
        Broken => Broken,
    }
}

renamed_enum! {
    /// The former version of [`StorageEvent`].
    Stored from StorageEvent {
        Logged(upto: LogMark) => LogDurable,
        Saved(upto: LogMark) => SnapshotCommitted,
        Unsaved => SnapshotAborted,
        Full => DiskFull,
        Failed => DiskFailed,
    }
}

renamed_enum! {
    /// The former version of [`Recovered`].
    Kept<'a> from Recovered {
        Part(part: &'a [u8]) => SnapshotPart,
        Record(record: &'a [u8]) => Record,
    }
}

/// The former version of [`LinkEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// The link is established and carries messages from now on.
    Up {
        /// The protocol version that the two nodes negotiated.
        version: u32,
    },
    /// The link has failed. Unanswered messages may or may not have arrived.
    Down(Why),
}

impl From<LinkEvent> for Link {
    fn from(event: LinkEvent) -> Self {
        match event {
            LinkEvent::Up { version } => Self::Up { version },
            LinkEvent::Down(reason) => Self::Down(reason.into()),
        }
    }
}

/// The end of a connection or of its input. A child's pipe is one-way, so it is never half closed: it ends with
/// `Gone(Closed)` when either side closes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The peer has shut down its write side (FIN). The service can still write.
    Half,
    /// The connection has ended or the dial has failed. The id is no longer valid.
    Gone(Why),
}

/// How a connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Close {
    /// `Context::close`.
    Flushed,
    /// `Context::abort`.
    Now,
}

/// The former representation of the events `Service::on_reload` and `Service::on_shutdown`.
#[derive(Debug)]
pub enum Order<'a, Config> {
    /// The configuration was reloaded.
    Reload(&'a Config),
    /// The shard must refuse new work, finish pending work and then call [`drained`](Outbox::drained). Listeners have
    /// stopped accepting.
    Drain {
        /// The deadline of the shutdown.
        by: Instant,
    },
}

/// Defines [`Shard`] and implements [`Service`] for every shard. The macro takes two tables. The first lists the methods that were only
/// renamed, with their default bodies. The second maps each remaining `Service` method to the `Shard` method that it calls.
macro_rules! shard {
    (
        { $($was:ident($($value:ident: $type:ty),*) => $is:ident $body:tt)* }
        { $($event:ident($($part:ident: $kind:ty),*) => $handler:ident($($what:expr),*);)* }
    ) => {
        /// The former version of [`Service`]. Every type that implements this trait is a service.
        #[allow(unused_variables, reason = "the parameter names document the methods for implementers")]
        pub trait Shard: Sized + 'static {
            /// The configuration, which is the same on every core.
            type Config;
            /// The type of the messages between cores.
            type Said;
            /// The archived form of a message, which is read in place.
            type Heard;

            /// `Service::start`.
            fn new(seat: Seat, config: &Self::Config, chance: Chance) -> Self;

            /// `Service::on_recover`.
            fn on_replay(&mut self, what: Kept<'_>) {
                unreachable!("a shard with stored data must implement `on_replay`");
            }

            $(#[doc = concat!("`Service::", stringify!($is), "`.")]
            fn $was(&mut self, now: Now, $($value: $type,)* out: &mut impl Outbox<Said = Self::Said>) $body)*

            /// `Service::prefetch`.
            fn foresee(&self, coming: &[&[u8]]) {}

            /// `Service::on_read_closed` and `Service::on_close`.
            fn on_end(&mut self, now: Now, conn: ConnId, end: End, out: &mut impl Outbox<Said = Self::Said>);

            /// `Service::on_message`.
            fn on_peer(
                &mut self,
                now: Now,
                from: Peer,
                heard: &Self::Heard,
                blob: Option<Blob>,
                out: &mut impl Outbox<Said = Self::Said>,
            );

            /// `Service::on_link`.
            fn on_link(
                &mut self,
                now: Now,
                node: NodeId,
                link: Link,
                out: &mut impl Outbox<Said = Self::Said>,
            ) {
                unreachable!("a shard in a cluster must implement `on_link`");
            }

            /// `Service::on_storage`.
            fn on_stored(&mut self, now: Now, what: Stored, out: &mut impl Outbox<Said = Self::Said>) {
                unreachable!("a shard that logs records must implement `on_stored`");
            }

            /// `Service::on_import_state`.
            fn on_legacy(&mut self, from: CoreId, legacy: &[u8]) {}

            /// `Service::on_upgrade`.
            fn on_hand_over(&mut self, now: Now, out: &mut impl Outbox<Said = Self::Said>) {
                out.bequeath(&[]);
            }

            /// `Service::on_reload` and `Service::on_shutdown`.
            fn on_order(
                &mut self,
                now: Now,
                order: Order<'_, Self::Config>,
                out: &mut impl Outbox<Said = Self::Said>,
            );

            /// `Service::metrics`.
            fn gauges(&self, into: &mut Gauges);
        }

        impl<S: Shard> Service for S
        where
            S::Said: Message<Archived = S::Heard>,
        {
            type Config = S::Config;
            type Message = S::Said;

            fn start(config: &S::Config, cx: &mut impl Context<Message = S::Said>) -> Self {
                S::new(cx.shard(), config, cx.seed())
            }

            fn on_recover(&mut self, stored: Recovered<'_>) {
                self.on_replay(stored.into());
            }

            $(#[inline]
            fn $is(&mut self, $($value: $type,)* cx: &mut impl Context<Message = S::Said>) {
                Shard::$was(self, cx.clocks(), $($value,)* cx);
            })*

            $(#[inline]
            fn $event(&mut self, $($part: $kind,)* cx: &mut impl Context<Message = S::Said>) {
                Shard::$handler(self, cx.clocks(), $($what,)* cx);
            })*

            #[inline]
            fn prefetch(&self, coming: &[&[u8]]) {
                self.foresee(coming);
            }

            fn on_import_state(&mut self, from: CoreId, state: &[u8]) {
                self.on_legacy(from, state);
            }

            fn metrics(&self, into: &mut Metrics) {
                self.gauges(into);
            }
        }
    };
}

shard! {
    {
        on_start() => on_ready;
        on_open(conn: ConnId, how: Opened) => on_open;
        on_bytes(conn: ConnId, input: &mut Input<'_>) => on_bytes;
        on_room(conn: ConnId) => on_writable {}
        on_timer(timer: TimerId) => on_timer { unreachable!("a shard that calls `wake` must implement `on_timer`") }
        on_child(child: ChildId, what: ChildEvent) => on_child {
            unreachable!("a shard that calls `spawn` must implement `on_child`")
        }
        on_listen(listener: ListenerId, what: Listening) => on_listen {}
        on_gathered(ticket: Ticket, gauges: &[Gauges]) => on_metrics {
            unreachable!("a shard that calls `gather` must implement `on_gathered`")
        }
        on_take_back() => on_upgrade_aborted {}
        on_unread(why: &str) => on_reload_failed {}
        on_spent(what: Spent) => on_event_timed {}
    }
    {
        on_read_closed(conn: ConnId) => on_end(conn, End::Half);
        on_close(conn: ConnId, why: DisconnectReason) => on_end(conn, End::Gone(why.into()));
        on_message(from: Peer, message: &Archived<S::Said>) => on_peer(from, message, None);
        on_message_with_blob(from: Peer, message: &Archived<S::Said>, blob: Blob) =>
            on_peer(from, message, Some(blob));
        on_link(node: NodeId, link: LinkEvent) => on_link(node, link.into());
        on_storage(event: StorageEvent) => on_stored(event.into());
        on_upgrade() => on_hand_over();
        on_reload(config: &S::Config) => on_order(Order::Reload(config));
        on_shutdown(by: Instant) => on_order(Order::Drain { by });
    }
}

/// Defines [`Outbox`] and the adapters between it and [`Context`]. The macro takes two tables of methods that were only renamed, with their
/// default bodies. The first table has the `&self` methods, and the second has the `&mut self` methods.
macro_rules! outbox {
    (
        &self {
            $($old_query:ident($($about:ident: $of:ty),*) -> $answer:ty => $new_query:ident $query_body:tt)*
        }
        &mut self {
            $($was:ident($($value:ident: $type:ty),*) $(-> $result:ty)? => $is:ident $body:tt)*
        }
    ) => {
        /// The former version of [`Context`]. Every context implements this trait.
        #[allow(unused_variables, reason = "the parameter names document the methods for implementers")]
        pub trait Outbox {
            /// The type of the messages between cores.
            type Said;

            $(#[doc = concat!("`Context::", stringify!($new_query), "`.")]
            fn $old_query(&self, $($about: $of),*) -> $answer $query_body)*

            $(#[doc = concat!("`Context::", stringify!($is), "`.")]
            fn $was(&mut self, $($value: $type),*) $(-> $result)? $body)*

            /// `Context::write_piece`.
            fn write_piece(&mut self, conn: ConnId, piece: Piece<'_>) {
                match piece {
                    Piece::Bytes(bytes) => self.write(conn, bytes),
                    Piece::Blob(blob) => self.write_blob(conn, blob),
                }
            }

            /// `Context::close` and `Context::abort`.
            fn close(&mut self, conn: ConnId, how: Close);

            /// `Context::listen`.
            fn listen(&mut self, at: Address) -> ListenerId;

            /// `Context::send_to_core`.
            fn tell(&mut self, core: CoreId, said: Self::Said, blob: Option<Blob>);

            /// `Context::send_to_node`.
            fn send(&mut self, node: NodeId, core: CoreId, said: Self::Said, blob: Option<Blob>);

            /// `Context::set_timer_at` and `Context::cancel_timer`.
            fn wake(&mut self, timer: TimerId, at: Option<Instant>);
        }

        impl<C: Context> Outbox for C {
            type Said = C::Message;

            $(#[inline]
            fn $old_query(&self, $($about: $of),*) -> $answer {
                Context::$new_query(self, $($about),*)
            })*

            $(#[inline]
            fn $was(&mut self, $($value: $type),*) $(-> $result)? {
                Context::$is(self, $($value),*)
            })*

            fn close(&mut self, conn: ConnId, how: Close) {
                match how {
                    Close::Flushed => Context::close(self, conn),
                    Close::Now => self.abort(conn),
                }
            }

            fn listen(&mut self, at: Address) -> ListenerId {
                Context::listen(self, at)
            }

            #[inline]
            fn tell(&mut self, core: CoreId, said: C::Message, blob: Option<Blob>) {
                self.send_parts(Peer::Core(core), &said, blob);
            }

            fn send(&mut self, node: NodeId, core: CoreId, said: C::Message, blob: Option<Blob>) {
                self.send_parts(Peer::Node(node, core), &said, blob);
            }

            #[inline]
            fn wake(&mut self, timer: TimerId, at: Option<Instant>) {
                self.set_timer_at(timer, at);
            }
        }

        #[doc(hidden)]
        impl<O: Outbox> Context for OutboxContext<'_, O> {
            type Message = O::Said;

            $(fn $new_query(&self, $($about: $of),*) -> $answer {
                self.out.$old_query($($about),*)
            })*

            $(fn $is(&mut self, $($value: $type),*) $(-> $result)? {
                self.out.$was($($value),*)
            })*

            fn clocks(&self) -> Now {
                self.now
            }

            fn shard(&self) -> Seat {
                unreachable!("an outbox does not know its core")
            }

            fn seed(&self) -> Chance {
                unreachable!("an outbox has no random numbers")
            }

            fn close(&mut self, conn: ConnId) {
                self.out.close(conn, Close::Flushed);
            }

            fn abort(&mut self, conn: ConnId) {
                self.out.close(conn, Close::Now);
            }

            fn connections(&self) -> Vec<ConnId> {
                unreachable!("an outbox does not list connections")
            }

            fn listen(&mut self, at: impl Into<Address>) -> ListenerId {
                self.out.listen(at.into())
            }

            fn send_parts(&mut self, _: Peer, _: &O::Said, _: Option<Blob>) {
                unreachable!("an outbox is sent messages by value")
            }

            fn set_timer_at(&mut self, timer: TimerId, at: impl Into<Option<Instant>>) {
                self.out.wake(timer, at.into());
            }

            fn resolve(&mut self, _: Ticket, host: &str) {
                unreachable!("an outbox cannot resolve {host}")
            }

            fn fail(&mut self, why: &str) {
                unreachable!("an outbox cannot terminate the program: {why}")
            }
        }
    };
}

outbox! {
    &self {
        room(conn: ConnId) -> usize => writable_bytes;
        progress(conn: ConnId) -> Progress => progress { Progress::NONE }
        user(conn: ConnId) -> User => user { User::Own }
        is_over_tls(conn: ConnId) -> bool => is_tls { false }
        lane_room(core: CoreId) -> usize => core_queue_free;
        save_room() -> usize => snapshot_bytes_free { usize::MAX }
        forwarding_seat() -> Option<Seat> => forwarding_shard { None }
    }
    &mut self {
        write(conn: ConnId, bytes: &[u8]) => write;
        write_blob(conn: ConnId, blob: Blob) => write_blob;
        charge_memory(conn: ConnId, before: usize, after: usize) => charge_buffers {}
        pause(conn: ConnId) => pause;
        resume(conn: ConnId) => resume;
        finish(conn: ConnId) => close_write;
        dial(dial: Dial) -> ConnId => dial;
        log(record: &[u8]) -> LogMark => append_record;
        save(part: &[u8]) => write_snapshot;
        unsave() => abort_snapshot {}
        saved(upto: LogMark) => commit_snapshot;
        spawn(command: Command) -> ChildId => spawn;
        signal(child: ChildId, signal: Signal) => signal;
        adopt(child: ChildId) => adopt {}
        bequeath(legacy: &[u8]) => export_state {}
        reread() => reload_config {}
        gather(ticket: Ticket) => collect_metrics;
        drained() => shutdown_complete;
        pass_call(call: ForwardedCall) => forward_call {}
        take_passed_call(is_own: &dyn Fn(ConnId) -> bool) -> Option<ForwardedCall> => take_forwarded_call { None }
    }
}

/// Adapts an [`Outbox`] and an event time to a [`Context`], for components that need a context. A `Context` method that has no equivalent
/// in `Outbox` may panic, but code that was written for an outbox never calls such a method.
#[derive(Debug)]
pub struct OutboxContext<'a, O> {
    /// The time of the event.
    pub now: Now,
    /// The outbox that receives the requests.
    pub out: &'a mut O,
}

/// Defines the former names of renamed methods.
macro_rules! renamed {
    ($($was:ident($($value:ident: $type:ty),*) $(-> $result:ty)? => $is:ident;)*) => {
        $(#[doc(hidden)]
        #[doc = concat!("`", stringify!($is), "`.")]
        #[inline]
        pub fn $was(&mut self $(, $value: $type)*) $(-> $result)? {
            self.$is($($value),*)
        })*
    };
}

impl Input<'_> {
    renamed! {
        used(count: usize) => consume;
        need(count: usize) => require;
    }
}

impl Metrics {
    renamed! {
        level(name: impl Into<Cow<'static, str>>, help: &'static str, value: i64) => gauge;
        spread(name: impl Into<Cow<'static, str>>, help: &'static str, value: &Histogram<u64>) => histogram;
    }
}

impl Rng {
    renamed! {
        one_in_thousand(per_mille: u64) -> bool => chance_per_mille;
    }
}

impl ReplyQueue {
    renamed! {
        ready(piece: Piece<'_>, out: &mut impl FnMut(Piece<'_>)) => reply_now;
        wait() -> Ticket => reserve;
        done(ticket: Ticket, out: &mut impl FnMut(Piece<'_>)) => complete;
        answer(ticket: Ticket, piece: Piece<'_>, out: &mut impl FnMut(Piece<'_>)) => complete_with;
    }

    #[doc(hidden)]
    /// The former name of `buffered_bytes`.
    #[must_use]
    pub fn held(&self) -> usize {
        self.buffered_bytes()
    }
}

impl Chance {
    #[doc(hidden)]
    /// The former name of `derive`.
    #[must_use]
    pub fn within(&self, name: &str, number: u64) -> Self {
        self.derive(name, number)
    }
}
