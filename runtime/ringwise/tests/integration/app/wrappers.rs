//! An app inside a service and a context that forward none of the optional hidden methods.

use ringwise::app::{App, AppService};
use ringwise::prelude::*;
use ringwise::{
    Blob, ChildId, Command, Dial, ListenerId, Listening, LogPosition, Now, Parcel, Seed, ShardInfo, Signal,
    sim,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

struct OuterService<const WRAPS_CONTEXT: bool>(AppService);

struct OuterContext<'a, C>(&'a mut C);

macro_rules! forward_events {
    ($($name:ident($($argument:ident: $type:ty),*);)*) => {$(
        fn $name(&mut self, $($argument: $type,)* cx: &mut impl Context<Message = ()>) {
            if WRAPS_CONTEXT { self.0.$name($($argument,)* &mut OuterContext(cx)) } else { self.0.$name($($argument,)* cx) }
        }
    )*};
}

macro_rules! forward_calls {
    ($receiver:ty: $($name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {$(
        fn $name(self: $receiver, $($argument: $type),*) $(-> $result)? { self.0.$name($($argument),*) }
    )*};
}

impl<const WRAPS_CONTEXT: bool> Service for OuterService<WRAPS_CONTEXT> {
    type Config = App;
    type Message = ();

    fn start(app: &App, cx: &mut impl Context<Message = ()>) -> Self {
        Self(if WRAPS_CONTEXT {
            AppService::start(app, &mut OuterContext(cx))
        } else {
            AppService::start(app, cx)
        })
    }

    forward_events! {
        on_ready();
        on_listen(listener: ListenerId, event: Listening);
        on_open(conn: ConnId, opened: Opened);
        on_bytes(conn: ConnId, input: &mut Input<'_>);
        on_writable(conn: ConnId);
        on_read_closed(conn: ConnId);
        on_close(conn: ConnId, reason: DisconnectReason);
        on_parcel(from: CoreId, parcel: Parcel);
        on_timer(timer: TimerId);
        on_turn_end();
    }
}

impl<C: Context> Context for OuterContext<'_, C> {
    type Message = C::Message;

    forward_calls! { &Self:
        clocks() -> Now;
        shard() -> ShardInfo;
        seed() -> Seed;
        writable_bytes(conn: ConnId) -> usize;
        connections() -> Vec<ConnId>;
        core_queue_free(core: CoreId) -> usize;
        snapshot_bytes_free() -> usize;
    }

    forward_calls! { &mut Self:
        write(conn: ConnId, bytes: &[u8]);
        write_blob(conn: ConnId, blob: Blob);
        pause(conn: ConnId);
        resume(conn: ConnId);
        close_write(conn: ConnId);
        close(conn: ConnId);
        abort(conn: ConnId);
        dial(dial: Dial) -> ConnId;
        listen(at: impl Into<Address>) -> ListenerId;
        send_parcel(core: CoreId, parcel: Parcel);
        send_parts(to: Peer, message: &C::Message, blob: Option<Blob>);
        set_timer_at(timer: TimerId, at: impl Into<Option<Instant>>);
        append_record(record: &[u8]) -> LogPosition;
        write_snapshot(part: &[u8]);
        commit_snapshot(upto: LogPosition);
        abort_snapshot();
        spawn(command: Command) -> ChildId;
        signal(child: ChildId, signal: Signal);
        adopt(child: ChildId);
        export_state(state: &[u8]);
        reload_config();
        collect_metrics(ticket: Ticket);
        shutdown_complete();
        fail(why: &str);
    }
}

fn check<S: Service<Config = App>>() {
    let has_passed = Arc::new(AtomicBool::new(false));
    let result = has_passed.clone();
    let app = App::new().main(async move |core| {
        let mut listener = core.listen("127.0.0.1:0").await?;
        let mut client = core.connect(listener.local_address()).await?;
        let mut server = listener.accept().await;
        client.write_all(b"hello").await?;
        client.shutdown().await?;
        assert_eq!(server.next_bytes(5).await?, b"hello");
        assert_eq!(server.next_chunk().await?, None);
        client.abort();
        while server.write_all(b"late").await.is_ok() {
            core.sleep(Duration::from_millis(100)).await;
        }
        result.store(true, Ordering::Relaxed);
        std::future::pending().await
    });
    sim::seeds(1).run(app, |sim: &mut sim::Simulation<S>| {
        has_passed.store(false, Ordering::Relaxed);
        assert!(sim.run_within(Duration::from_secs(60), |_| has_passed.load(Ordering::Relaxed)));
    });
}

#[test]
fn streams_work_inside_another_service() {
    check::<OuterService<false>>();
}

#[test]
fn streams_work_inside_another_context() {
    check::<OuterService<true>>();
}
