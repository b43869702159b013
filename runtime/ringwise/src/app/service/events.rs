//! Passes each event to the component that handles it, such as the HTTP server or the streams.

use super::{AppService, SHUTDOWN_TIMER, THREAD_TIMER, WAKE_TIMER};
use crate::app::budget::Budget;
use crate::app::builder::{App, Listener, Placement};
use crate::app::calls::Calls;
use crate::app::fs::StartedRequests;
use crate::app::handle::Core;
use crate::app::hooks::Hooks;
use crate::app::live::Live;
use crate::app::net::{Sockets, listening_address};
use crate::app::pool::Pool;
use crate::app::shutdown::{ReportAgain, Shutdown};
use crate::app::storage::{Mode, Storage};
use crate::app::tasks::Tasks;
use crate::app::udp::UdpSockets;
use machine::file_io::FileReply;
use machine::task_sockets::SocketEvent;
use machine::udp::{UdpEvent, UdpId};
use machine::{
    Archived, ConnId, Context, CoreId, DisconnectReason, Input, Instant, LinkEvent, ListenerId, Listening,
    Metrics, NodeId, Opened, Parcel, Peer, Recovered, RuntimeRequests, Service, StorageEvent, Ticket,
    TimerId,
};
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;
use web::HttpEvent;
use web::client::HttpClient;

impl<S: 'static, M: Mode> Service for AppService<S, M> {
    type Config = App<S>;
    type Message = M;

    fn start(app: &App<S>, cx: &mut impl Context<Message = M>) -> Self {
        if app.settings.listeners.is_empty() && app.background.is_empty() {
            cx.fail("the app has no address; call `App::listen` or `App::accept`");
        }
        let mut listeners = BTreeMap::new();
        for listener @ Listener { address, is_tls, protocol } in &app.settings.listeners {
            match listening_address(address) {
                Ok(_) if app.settings.listeners.iter().any(|other| other.covers(listener)) => {}
                Ok(address) if *is_tls => _ = listeners.insert(cx.listen_tls(address), *protocol),
                Ok(address) => _ = listeners.insert(cx.listen(address), *protocol),
                Err(error) => cx.fail(&error.to_string()),
            }
        }
        #[cfg(feature = "tokio-runtime")]
        crate::app::tokio_runtime::enter(app);
        app.link_nodes(cx);
        if let Some(bytes) = app.settings.buffer_budget {
            cx.runtime_requests().set_buffer_budget(bytes);
        }
        let core = Core::new(app.settings.process.clone(), app.data_info(), cx);
        let tasks = Tasks::new(cx.timer_waker(THREAD_TIMER));
        let mut service = Self {
            app: app.clone().with_preparation(&core),
            hooks: Hooks::new(app, &core),
            stream_handlers: app.stream_handlers.iter().map(|factory| factory()).collect(),
            listeners,
            sockets: Sockets::new(
                core.socket_requests().clone(),
                tasks.queue.clone(),
                app.settings.buffer_budget.is_some(),
            ),
            files: StartedRequests::default(),
            udp: UdpSockets::default(),
            tasks,
            unfinished: 0,
            finished: 0,
            server: app.settings.new_server().with_own_answers(!app.hooks.is_empty()),
            live: Live::default(),
            client: HttpClient::new(app.settings.client.clone()),
            work: Pool::default(),
            calls: Calls::new(core.cast(), app.new_storage::<M>(cx), app.settings.has_disk),
            shutdown: Shutdown::new(core.process().board().clone()),
            core,
            wake_at: None,
            is_wake_due: false,
            turn_began: None,
            budget: Budget::FULL,
            entered: None,
        };
        service.entered = service.enter().filter(|_| !app.settings.is_simulated);
        let _scope = service.enter();
        service.core.set_state((app.new_state)());
        service
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        self.with_storage(|storage| storage.on_recover(stored));
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = M>) {
        match &mut self.calls.storage {
            Some(storage) => storage.on_ready(cx),
            None => M::Storage::on_ready_without_entries(cx),
        }
        for index in 0..self.app.background.len() {
            if cx.core() == CoreId(0) || self.app.background[index].0 == Placement::EachCore {
                self.start_background(index, Duration::ZERO);
            }
        }
        self.advance(cx);
    }

    fn on_listen(&mut self, listener: ListenerId, event: Listening, cx: &mut impl Context<Message = M>) {
        match event {
            _ if !self.listeners.contains_key(&listener) => self.sockets.on_listen(listener, event, cx),
            Listening::Bound(address) if cx.core() == CoreId(0) => log::info!("listening at {address}"),
            Listening::Bound(_) => {}
            Listening::Failed(why) => cx.fail(&why),
        }
        self.advance(cx);
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context<Message = M>) {
        match opened {
            Opened::Accepted { listener, from, .. } => self.serve_accepted(listener, conn, from, cx),
            Opened::Dialled if self.sockets.on_dialled(conn, cx) => {}
            Opened::Dialled | Opened::Pipe(..) => self.client.on_open(conn, cx),
        }
        self.advance(cx);
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = M>) {
        let _scope = self.enter();
        match self.sockets.recipient(conn) {
            Some(stream) => stream.deliver(conn, input, cx, |cx| self.advance(cx)),
            None => self.on_http_bytes(conn, input, cx),
        }
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = M>) {
        if self.server.on_writable(conn, cx) {
            self.live.transfer(conn, &mut self.server, cx);
        } else if !self.sockets.on_writable(conn, cx) {
            self.client.on_writable(conn, cx);
        }
        self.advance(cx);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = M>) {
        if !self.sockets.on_read_closed(conn, cx) {
            self.server.on_read_closed(conn, cx);
            self.client.on_read_closed(conn, cx);
        }
        self.advance(cx);
    }

    fn on_socket_event(&mut self, event: SocketEvent, cx: &mut impl Context<Message = M>) {
        self.sockets.on_event(event, cx);
        self.advance(cx);
    }

    fn on_resolved(
        &mut self,
        ticket: Ticket,
        found: Result<Vec<IpAddr>, Box<str>>,
        cx: &mut impl Context<Message = M>,
    ) {
        self.sockets.on_resolved(ticket, found);
        self.advance(cx);
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context<Message = M>) {
        if self.server.owns(conn) {
            if reason == DisconnectReason::BufferLimit {
                log::warn!(
                    "a connection was reset because it exceeded a buffer limit; see `Limits::output_max`"
                );
            }
            self.server.on_close(conn, reason, cx);
        } else if !self.sockets.on_close(conn, reason, cx) {
            self.client.on_close(conn, reason, cx);
        }
        self.advance(cx);
    }

    fn on_parcel(&mut self, from: CoreId, parcel: Parcel, cx: &mut impl Context<Message = M>) {
        let _scope = self.enter();
        self.core.set_time(cx.clocks());
        match parcel.open().map_err(Parcel::open) {
            Ok(moving) => self.serve_moved(None, moving, cx),
            Err(Ok(ReportAgain)) => {}
            Err(Err(parcel)) => match parcel.open() {
                Ok(event) => self.sockets.on_event(event, cx),
                Err(parcel) => {
                    self.shutdown.count_call();
                    self.calls.on_parcel(from, parcel, cx);
                }
            },
        }
        self.advance(cx);
    }

    fn on_transfer(&mut self, conn: Option<ConnId>, state: Parcel, cx: &mut impl Context<Message = M>) {
        self.serve_moved(conn, state.open().expect("an app transfers only streams"), cx);
        self.advance(cx);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = M>) {
        match timer {
            WAKE_TIMER => {
                self.is_wake_due = true;
                self.turn_began.get_or_insert(cx.now());
                return;
            }
            THREAD_TIMER => {}
            SHUTDOWN_TIMER => self.time_out_shutdown(cx),
            _ => {
                self.server.on_timer(timer, cx);
                self.client.on_timer(timer, cx);
                self.with_storage(|storage| storage.on_timer(timer, cx));
            }
        }
        self.advance(cx);
    }

    fn on_turn_end(&mut self, cx: &mut impl Context<Message = M>) {
        let _scope = self.enter();
        let has_expired = self.turn_began.is_some_and(|began| self.core.timers().expire(began));
        if std::mem::take(&mut self.is_wake_due) {
            self.wake_at = None;
            self.advance(cx);
        } else if has_expired {
            self.advance(cx);
        }
        if M::IS_REPLICATED
            && let Some(storage) = &mut self.calls.storage
        {
            storage.on_turn_end(cx);
            self.core.set_led_term(storage.led_term());
            self.advance(cx);
        }
        self.sockets.end_turn();
        self.turn_began = None;
        self.budget = Budget::FULL;
    }

    fn on_message(&mut self, from: Peer, message: &Archived<M>, cx: &mut impl Context<Message = M>) {
        self.with_storage(|storage| storage.on_message(from, message, cx));
    }

    fn on_link(&mut self, node: NodeId, link: LinkEvent, cx: &mut impl Context<Message = M>) {
        self.with_storage(|storage| storage.on_link(node, link, cx));
    }

    fn appends_records(&self) -> bool {
        self.calls.storage.is_some()
    }

    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context<Message = M>) {
        self.with_storage(|storage| storage.on_storage(event, cx));
        self.advance(cx);
    }

    fn on_work_done(&mut self, _: Ticket, result: Parcel, cx: &mut impl Context<Message = M>) {
        self.work.on_work_done(result, cx);
        self.advance(cx);
    }

    fn on_file_reply(
        &mut self,
        ticket: Ticket,
        reply: io::Result<FileReply>,
        cx: &mut impl Context<Message = M>,
    ) {
        self.files.on_reply(self.core.file_queue(), ticket, reply);
        self.advance(cx);
    }

    fn on_udp_event(&mut self, socket: UdpId, event: UdpEvent, cx: &mut impl Context<Message = M>) {
        self.udp.on_event(socket, event, cx);
        self.advance(cx);
    }

    fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Context<Message = M>) {
        self.server.on_metrics(ticket, cores, cx);
        self.advance(cx);
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context<Message = M>) {
        let _scope = self.enter();
        self.begin_shutdown(by, cx);
        self.advance(cx);
    }

    fn metrics(&self, into: &mut Metrics) {
        into.gauge("app_tasks", "handlers and spawned tasks that are running", self.unfinished as i64);
        into.gauge("app_streams", "open streams of tasks", self.sockets.stream_count() as i64);
        self.server.metrics(into);
        self.client.metrics(into);
        self.calls.storage.iter().for_each(|storage| storage.metrics(into));
        self.state(|state| (self.app.metrics)(state, into));
    }
}

impl<S: 'static, M: Mode> AppService<S, M> {
    #[inline(never)]
    fn on_http_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        if !self.server.owns(conn) {
            self.client.on_bytes(conn, input, cx);
        }
        while let Some(event) = self.server.on_bytes(conn, input, cx) {
            match event {
                HttpEvent::Request(request) => self.start_handler(request, cx),
                HttpEvent::BodyPart(_, part) => self.live.on_part(conn, part, &mut self.server),
                HttpEvent::BodyEnd(_) => self.live.on_body_end(conn),
                HttpEvent::Message(_, message) => self.live.on_message(conn, message, &mut self.server),
            }
            self.advance(cx);
        }
        self.advance(cx);
    }
}
