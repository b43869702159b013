//! Passes each event to the component that handles it, such as the HTTP server or the streams.

use super::AppService;
use super::parts::Parts;
use crate::app::accesses::Accesses;
use crate::app::builder::{App, Endpoint, Listener, Placement};
use crate::app::handle::Core;
use crate::app::hooks::Hooks;
use crate::app::live::Live;
use crate::app::storage::{Mode, Storage};
use crate::executor::net::listening_address;
use crate::executor::{Executor, Program};
use machine::file_io::FileReply;
use machine::task_sockets::SocketEvent;
use machine::udp::{UdpEvent, UdpId};
use machine::{
    Archived, ConnId, Context, CoreId, DisconnectReason, Input, Instant, LinkEvent, ListenerId, Listening,
    LookupError, Metrics, NodeId, Opened, Parcel, Peer, Recovered, Service, StorageEvent, Ticket, TimerId,
};
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use web::HttpEvent;
use web::client::HttpClient;

impl<S: 'static, M: Mode> Service for AppService<S, M> {
    type Config = App<S>;
    type Message = M;

    fn start(app: &App<S>, cx: &mut impl Context<Message = M>) -> Self {
        if !app.starts_tasks() && app.settings.executor.first_task.is_none() {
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
        app.link_nodes(cx);
        let executor = Executor::new(&app.settings.executor, cx);
        let _scope = executor.enter();
        let core = Core::new(executor.core().clone(), app.data_info());
        let service = Self {
            app: app.clone().with_preparation(&core),
            hooks: Hooks::new(app, &core),
            stream_handlers: app.stream_handlers.iter().map(|factory| factory()).collect(),
            listeners,
            parts: Parts {
                core: core.cast(),
                route_names: app.settings.routes.iter().map(Endpoint::name).collect(),
                server: app.settings.new_server().with_own_answers(!app.hooks.is_empty()),
                live: Live::default(),
                client: HttpClient::new(app.settings.client.clone()),
                accesses: Accesses::new(core.cast(), app.new_storage::<M>(cx), app.settings.has_disk),
            },
            core,
            executor,
        };
        service.core.set_state((app.new_state)());
        service
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        self.with_storage(|storage| storage.on_recover(stored));
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = M>) {
        match &mut self.parts.accesses.storage {
            Some(storage) => storage.on_ready(cx),
            None => M::Storage::on_ready_without_entries(cx),
        }
        for index in 0..self.app.background.len() {
            if cx.core() == CoreId(0) || self.app.background[index].0 == Placement::EachCore {
                self.start_background(index);
            }
        }
        self.executor.on_ready(&self.app.settings.executor);
        self.advance(cx);
    }

    fn on_listen(&mut self, listener: ListenerId, event: Listening, cx: &mut impl Context<Message = M>) {
        match event {
            _ if !self.listeners.contains_key(&listener) => {
                self.executor.sockets.on_listen(listener, event, cx)
            }
            Listening::Bound(address) if cx.core() == CoreId(0) => log::info!("listening at {address}"),
            Listening::Bound(_) => {}
            Listening::Failed(why) => cx.fail(&why),
        }
        self.advance(cx);
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context<Message = M>) {
        match opened {
            Opened::Accepted { listener, from, .. } => self.serve_accepted(listener, conn, from, cx),
            Opened::Dialled if self.executor.sockets.on_dialled(conn, cx) => {}
            Opened::Dialled | Opened::Pipe(..) => self.parts.client.on_open(conn, cx),
        }
        self.advance(cx);
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = M>) {
        if !self.executor.on_bytes(conn, input, &mut self.parts, cx) {
            self.on_http_bytes(conn, input, cx);
        }
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = M>) {
        if self.parts.server.on_writable(conn, cx) {
            self.parts.live.transfer(conn, &mut self.parts.server, cx);
        } else if !self.executor.sockets.on_writable(conn, cx) {
            self.parts.client.on_writable(conn, cx);
        }
        self.advance(cx);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = M>) {
        if !self.executor.sockets.on_read_closed(conn, cx) {
            self.parts.server.on_read_closed(conn, cx);
            self.parts.client.on_read_closed(conn, cx);
        }
        self.advance(cx);
    }

    fn on_socket_event(&mut self, event: SocketEvent, cx: &mut impl Context<Message = M>) {
        self.executor.sockets.on_event(event, cx);
        self.advance(cx);
    }

    fn on_resolved(
        &mut self,
        ticket: Ticket,
        found: Result<Vec<IpAddr>, LookupError>,
        cx: &mut impl Context<Message = M>,
    ) {
        self.executor.sockets.on_resolved(ticket, found);
        self.advance(cx);
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context<Message = M>) {
        if self.parts.server.owns(conn) {
            if reason == DisconnectReason::BufferLimit {
                log::warn!(
                    "a connection was reset because it exceeded a buffer limit; see `Limits::output_max`"
                );
            }
            self.parts.server.on_close(conn, reason, cx);
        } else if !self.executor.sockets.on_close(conn, reason, cx) {
            self.parts.client.on_close(conn, reason, cx);
        }
        self.advance(cx);
    }

    fn on_parcel(&mut self, from: CoreId, parcel: Parcel, cx: &mut impl Context<Message = M>) {
        let _scope = self.executor.enter();
        if let Some(parcel) = self.executor.on_parcel(from, parcel, cx) {
            self.parts.accesses.on_parcel(parcel, cx);
        }
        self.advance(cx);
    }

    fn on_transfer(&mut self, conn: Option<ConnId>, state: Parcel, cx: &mut impl Context<Message = M>) {
        self.executor.on_transfer(conn, state, cx);
        self.advance(cx);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = M>) {
        if !self.executor.on_timer(timer, &mut self.parts, cx) {
            self.parts.server.on_timer(timer, cx);
            self.parts.client.on_timer(timer, cx);
            self.with_storage(|storage| storage.on_timer(timer, cx));
            self.advance(cx);
        }
    }

    fn on_turn_end(&mut self, cx: &mut impl Context<Message = M>) {
        let scope = self.executor.enter();
        self.executor.expire_timers(&mut self.parts, cx);
        if M::IS_REPLICATED
            && let Some(storage) = &mut self.parts.accesses.storage
        {
            storage.on_turn_end(cx);
            self.core.set_led_term(storage.led_term());
            self.advance(cx);
        }
        drop(scope);
        self.executor.end_turn(cx);
    }

    fn on_message(&mut self, from: Peer, message: &Archived<M>, cx: &mut impl Context<Message = M>) {
        self.with_storage(|storage| storage.on_message(from, message, cx));
    }

    fn on_link(&mut self, node: NodeId, link: LinkEvent, cx: &mut impl Context<Message = M>) {
        self.with_storage(|storage| storage.on_link(node, link, cx));
    }

    fn appends_records(&self) -> bool {
        self.parts.accesses.storage.is_some()
    }

    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context<Message = M>) {
        self.with_storage(|storage| storage.on_storage(event, cx));
        self.advance(cx);
    }

    fn on_work_done(&mut self, _: Ticket, result: Parcel, cx: &mut impl Context<Message = M>) {
        self.executor.on_work_done(result, cx);
        self.advance(cx);
    }

    fn on_file_reply(
        &mut self,
        ticket: Ticket,
        reply: io::Result<FileReply>,
        cx: &mut impl Context<Message = M>,
    ) {
        self.executor.on_file_reply(ticket, reply);
        self.advance(cx);
    }

    fn on_udp_event(&mut self, socket: UdpId, event: UdpEvent, cx: &mut impl Context<Message = M>) {
        self.executor.on_udp_event(socket, event, cx);
        self.advance(cx);
    }

    fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Context<Message = M>) {
        self.parts.server.on_metrics(ticket, cores, cx);
        self.advance(cx);
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context<Message = M>) {
        let _scope = self.executor.enter();
        self.executor.on_shutdown(by, cx);
        self.core.refuse_held();
        self.parts.server.drain(cx);
        self.advance(cx);
    }

    fn metrics(&self, into: &mut Metrics) {
        self.executor.metrics(into);
        self.parts.server.metrics(into);
        self.parts.client.metrics(into);
        self.parts.accesses.storage.iter().for_each(|storage| storage.metrics(into));
        self.state(|state| (self.app.metrics)(state, into));
    }
}

impl<S: 'static, M: Mode> AppService<S, M> {
    #[inline(never)]
    fn on_http_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        let _scope = self.executor.enter();
        if !self.parts.server.owns(conn) {
            self.parts.client.on_bytes(conn, input, cx);
        }
        while let Some(event) = self.parts.server.on_bytes(conn, input, cx) {
            match event {
                HttpEvent::Request(request) => self.start_handler(request, cx),
                HttpEvent::BodyPart(_, part) => self.parts.live.on_part(conn, part, &mut self.parts.server),
                HttpEvent::BodyEnd(_) => self.parts.live.on_body_end(conn),
                HttpEvent::Message(_, message) => {
                    self.parts.live.on_message(conn, message, &mut self.parts.server)
                }
            }
            self.advance(cx);
        }
        self.advance(cx);
    }
}
