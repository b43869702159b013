//! An app inside a service that forwards none of the optional hidden methods.

use ringwise::app::{App, AppService};
use ringwise::net::{TcpListener, TcpStream};
use ringwise::prelude::*;
use ringwise::{ListenerId, Listening, Parcel, sim};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

struct OuterService(AppService);

macro_rules! forward_events {
    ($($name:ident($($argument:ident: $type:ty),*);)*) => {$(
        fn $name(&mut self, $($argument: $type,)* cx: &mut impl Context<Message = ()>) {
            self.0.$name($($argument,)* cx)
        }
    )*};
}

impl Service for OuterService {
    type Config = App;
    type Message = ();

    fn start(app: &App, cx: &mut impl Context<Message = ()>) -> Self {
        Self(AppService::start(app, cx))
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

#[test]
fn streams_work_inside_another_service() {
    let has_passed = Arc::new(AtomicBool::new(false));
    let result = has_passed.clone();
    let app = App::new().main(async move |_| {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mut client = TcpStream::connect(listener.local_addr()?).await?;
        let (mut server, _) = listener.accept().await?;
        client.write_all(b"hello").await?;
        client.shutdown().await?;
        assert_eq!(server.next_bytes(5).await?, b"hello");
        assert_eq!(server.next_chunk().await?, None);
        client.abort();
        while server.write_all(b"late").await.is_ok() {
            ringwise::sleep(Duration::from_millis(100)).await;
        }
        result.store(true, Ordering::Relaxed);
        std::future::pending().await
    });
    sim::seeds(1).run(app, |sim: &mut sim::Simulation<OuterService>| {
        has_passed.store(false, Ordering::Relaxed);
        assert!(sim.run_within(Duration::from_secs(60), |_| has_passed.load(Ordering::Relaxed)));
    });
}
