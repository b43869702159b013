//! The names that released versions had, and what leads from them to today's: services written against those go on
//! working. Nothing new is added here.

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

/// `metrics`.
pub mod gauges {
    pub use crate::metrics::{Entry, Metrics as Gauges, Value};
}
/// `timers`.
pub mod deadlines {
    pub use crate::timers::Timers as Deadlines;
}
/// `reply_queue`.
pub mod pipeline {
    pub use crate::reply_queue::{Piece, ReplyQueue as Pipeline, Ticket};
}
/// `rng`.
pub mod chance {
    pub use crate::rng::{Rng as Stream, Seed as Chance};
}
/// `timing`.
pub mod spent {
    pub use crate::timing::{Event, EventTiming as Spent};
}
/// `Service::on_reload` and `Service::on_shutdown`.
pub mod order {
    pub use super::Order;
}
/// `service` and `context`.
pub mod shard {
    pub use super::{Outbox, Shard};
}

/// An enum whose variants have other names now, made from today's.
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
    /// Why a connection or a link is no more.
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
    /// What became of what was logged or saved.
    Stored from StorageEvent {
        Logged(upto: LogMark) => LogDurable,
        Saved(upto: LogMark) => SnapshotCommitted,
        Unsaved => SnapshotAborted,
        Full => DiskFull,
        Failed => DiskFailed,
    }
}

renamed_enum! {
    /// A piece of what was kept, handed to a shard before it starts.
    Kept<'a> from Recovered {
        Part(part: &'a [u8]) => SnapshotPart,
        Record(record: &'a [u8]) => Record,
    }
}

/// What became of a link to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// It carries what is sent from now on. The version is the one both sides speak.
    Up {
        /// The version of what nodes say to each other.
        version: u32,
    },
    /// It is no more. What was sent and not answered is lost: it may have arrived or not.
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

/// How far a connection has ended. A child's stream goes one way only, so it has no half: it ends `Gone(Closed)`
/// when the child closed its side, or when we finished ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// They have said all (FIN); we may still speak.
    Half,
    /// The connection is no more and its id names nobody. Also how a dial that failed ends.
    Gone(Why),
}

/// How to close.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Close {
    /// `Context::close`.
    Flushed,
    /// `Context::abort`.
    Now,
}

/// `Service::on_reload` and `Service::on_shutdown`.
#[derive(Debug)]
pub enum Order<'a, Config> {
    /// The configuration was read again.
    Reload(&'a Config),
    /// Take nothing new, finish what is in flight, then say [`drained`](Outbox::drained). Listeners no longer accept.
    Drain {
        /// When the world stops waiting.
        by: Instant,
    },
}

/// [`Shard`], and what makes a [`Service`] of it. The first table has those methods of which only the name has changed, and
/// their bodies for shards that have none; the second has the other events of a service, and what a shard is told of them.
macro_rules! shard {
    (
        { $($was:ident($($value:ident: $type:ty),*) => $is:ident $body:tt)* }
        { $($event:ident($($part:ident: $kind:ty),*) => $told:ident($($what:expr),*);)* }
    ) => {
        /// [`Service`] under its earlier name: whatever implements it is one.
        #[allow(unused_variables, reason = "the names are for who writes these methods")]
        pub trait Shard: Sized + 'static {
            /// As the operator meant it, the same on every core.
            type Config;
            /// What a core of this system says to another.
            type Said;
            /// The same as it arrives, read in the bytes that carried it.
            type Heard;

            /// `Service::start`.
            fn new(seat: Seat, config: &Self::Config, chance: Chance) -> Self;

            /// `Service::on_recover`.
            fn on_replay(&mut self, what: Kept<'_>) {
                unreachable!("a system that keeps nothing has nothing replayed");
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
                unreachable!("a system of one node has no links");
            }

            /// `Service::on_storage`.
            fn on_stored(&mut self, now: Now, what: Stored, out: &mut impl Outbox<Said = Self::Said>) {
                unreachable!("a system that logs nothing has nothing stored");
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
                Shard::$told(self, cx.clocks(), $($what,)* cx);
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
        on_timer(timer: TimerId) => on_timer { unreachable!("a system that asks for no wake is not woken") }
        on_child(child: ChildId, what: ChildEvent) => on_child {
            unreachable!("a system that spawns nothing has no children")
        }
        on_listen(listener: ListenerId, what: Listening) => on_listen {}
        on_gathered(ticket: Ticket, gauges: &[Gauges]) => on_metrics {
            unreachable!("a system that asks for no gauges is told none")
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

/// [`Outbox`], and what leads from it to [`Context`] and back. The tables have those methods of which only the name has
/// changed, and their bodies for outboxes that have none: first what is asked, then what is requested.
macro_rules! outbox {
    (
        &self {
            $($asked:ident($($about:ident: $of:ty),*) -> $answer:ty => $asks:ident $answers:tt)*
        }
        &mut self {
            $($was:ident($($value:ident: $type:ty),*) $(-> $result:ty)? => $is:ident $body:tt)*
        }
    ) => {
        /// [`Context`] under its earlier name: every one is also this.
        #[allow(unused_variables, reason = "the names are for who writes these methods")]
        pub trait Outbox {
            /// What a core of this system says to another.
            type Said;

            $(#[doc = concat!("`Context::", stringify!($asks), "`.")]
            fn $asked(&self, $($about: $of),*) -> $answer $answers)*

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
            fn $asked(&self, $($about: $of),*) -> $answer {
                Context::$asks(self, $($about),*)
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

        impl<O: Outbox> Context for OutboxContext<'_, O> {
            type Message = O::Said;

            $(fn $asks(&self, $($about: $of),*) -> $answer {
                self.out.$asked($($about),*)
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
                unreachable!("an outbox looks up no name, such as {host}")
            }

            fn fail(&mut self, why: &str) {
                unreachable!("an outbox does not end the program: {why}")
            }
        }
    };
}

outbox! {
    &self {
        room(conn: ConnId) -> usize => writable_bytes;
        progress(conn: ConnId) -> Progress => progress { Progress::NONE }
        user(conn: ConnId) -> User => user { User::Own }
        lane_room(core: CoreId) -> usize => core_queue_free;
        save_room() -> usize => snapshot_bytes_free { usize::MAX }
        forwarding_seat() -> Option<Seat> => forwarding_shard { None }
    }
    &mut self {
        write(conn: ConnId, bytes: &[u8]) => write;
        write_blob(conn: ConnId, blob: Blob) => write_blob;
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

/// An [`Outbox`] as the [`Context`] of an event at that time: for parts of a service that want one. What an outbox cannot do is
/// asked of nobody who was written for one.
#[derive(Debug)]
pub struct OutboxContext<'a, O> {
    /// The time of the event.
    pub now: Now,
    /// Where requests go.
    pub out: &'a mut O,
}

/// Methods that have another name now.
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
    /// `buffered_bytes`.
    #[must_use]
    pub fn held(&self) -> usize {
        self.buffered_bytes()
    }
}

impl Chance {
    #[doc(hidden)]
    /// `derive`.
    #[must_use]
    pub fn within(&self, name: &str, number: u64) -> Self {
        self.derive(name, number)
    }
}
