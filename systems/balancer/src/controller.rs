//! The control plane on core 0. The controller executes the actions of the [`ReplicaRegistry`] and reports their
//! results back to the registry.

use crate::config::{Config, Driver, Settings};
use crate::control::after_upgrade::Forwarding;
use crate::control::{ControlRequest, Requester};
use crate::docker::{ContainerEvent, Engine};
use crate::health::{ProbeResult, Probes};
use crate::message::{ArchivedMessage, Context, Message};
use crate::replica_id::ReplicaInstance;
use crate::replicas::{Action, ReplicaRegistry};
use machine::{Command, ConnId, CoreId, Dial, DisconnectReason, Input, Instant, Limit, Seed, ShardInfo};

/// The registry, together with the components that perform its I/O, such as the probes and the Docker client.
#[derive(Debug)]
pub(crate) struct Controller {
    shard: ShardInfo,
    config: Config,
    pub(crate) registry: ReplicaRegistry,
    probes: Probes,
    engine: Option<Engine>,
    /// Control requests that were forwarded to the new process after a hot upgrade.
    forwarding: Forwarding,
    /// Whether a new process has taken over in a hot upgrade. That process then answers control requests.
    has_successor: bool,
    changes: u64,
    /// The number of cores that have no clients left during shutdown.
    cores_done: u16,
    /// The program is shutting down and all replicas have stopped.
    pub(crate) has_stopped: bool,
}

impl Controller {
    pub(crate) fn new(shard: ShardInfo, settings: &Settings, seed: &Seed) -> Self {
        let config = &settings.config;
        let engine = match &config.driver {
            Driver::Docker(docker) => {
                let engine = Engine::new(docker, config.timeouts.stop, config.stop_signal);
                Some(engine.with_output(settings.container_output.clone()))
            }
            Driver::Process { .. } | Driver::Static(_) => None,
        };
        Self {
            shard,
            config: config.clone(),
            registry: ReplicaRegistry::new(settings, shard.cores, seed),
            probes: Probes::default(),
            engine,
            forwarding: Forwarding::new(settings.admin_requires_tls),
            has_successor: false,
            changes: 0,
            cores_done: 0,
            has_stopped: false,
        }
    }

    /// Starts the first replicas, or takes over the previous process's replicas.
    pub(crate) fn begin(&mut self, cx: &mut impl Context) {
        if let Some(engine) = &mut self.engine {
            let replicas = self.registry.replicas().iter();
            engine.adopt(replicas.filter_map(|replica| replica.container.clone()).collect());
            engine.begin(cx);
        }
        self.registry.begin(cx.now());
    }

    pub(crate) fn reload(&mut self, settings: &Settings, now: Instant) {
        self.config = settings.config.clone();
        if let Some(engine) = &mut self.engine {
            engine.set_stop_timeout(self.config.timeouts.stop);
        }
        self.registry.reload(settings, now);
    }

    /// Begins the shutdown. After a hot upgrade, the new process answers control requests and logs the output of containers.
    pub(crate) fn shut_down(&mut self, cx: &mut impl Context) {
        self.has_successor = self.registry.has_exported();
        if let Some(engine) = self.engine.as_mut().filter(|_| self.has_successor) {
            engine.stop_following_output(cx);
        }
    }

    pub(crate) fn on_open(&mut self, conn: ConnId, cx: &mut impl Context) {
        let result = self.probes.on_open(conn, cx);
        self.on_probe_result(result, cx.now());
    }

    /// Handles bytes from a probed replica, the Docker Engine or the new process.
    pub(crate) fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        if self.forwarding.has(conn) {
            return self.forwarding.on_bytes(conn, input, cx);
        }
        match &mut self.engine {
            Some(engine) if engine.has(conn) => {
                engine.on_bytes(conn, input, cx);
                self.on_container_events(cx.now());
            }
            Some(_) | None => {
                let result = self.probes.on_bytes(conn, input, cx);
                self.on_probe_result(result, cx.now());
            }
        }
    }

    /// Handles a connection that was closed, was half-closed or could not be established.
    pub(crate) fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context) {
        if self.forwarding.has(conn) {
            return self.forwarding.on_close(conn, cx);
        }
        match &mut self.engine {
            Some(engine) if engine.has(conn) => {
                engine.on_close(conn, cx);
                self.on_container_events(cx.now());
            }
            Some(_) | None => {
                let result = if reason == DisconnectReason::Untrusted {
                    self.probes.on_tls_failed(conn)
                } else {
                    self.probes.on_close(conn, cx)
                };
                self.on_probe_result(result, cx.now());
            }
        }
    }

    pub(crate) fn on_message(&mut self, core: CoreId, message: &ArchivedMessage, cx: &mut impl Context) {
        match message {
            ArchivedMessage::ReplicaIdle { index, id } => {
                let instance = ReplicaInstance::new(index.to_native(), id.to_native());
                self.registry.on_idle(instance, core, cx.now());
            }
            ArchivedMessage::ReplicaFailing { index, id } => {
                self.registry.on_failing(ReplicaInstance::new(index.to_native(), id.to_native()), cx.now());
            }
            ArchivedMessage::ControlRequest { conn, action, is_json, body } => {
                let requester = Requester { core, conn: ConnId::from_bits(conn.to_native()) };
                let (action, is_json, body) = (action.into(), *is_json, body.to_vec());
                let request = ControlRequest { requester, action, is_json, body };
                self.registry.on_control_request(request, cx.clocks());
            }
            ArchivedMessage::ClientsGone => {
                self.cores_done += 1;
                if self.cores_done == self.shard.cores {
                    self.registry.stop_all(cx.now());
                }
            }
            ArchivedMessage::ReplicaChanged { .. }
            | ArchivedMessage::ReplicasExpected { .. }
            | ArchivedMessage::ControlResponse { .. } => {
                unreachable!("core 0 sends these")
            }
        }
    }

    fn on_probe_result(&mut self, result: Option<ProbeResult>, now: Instant) {
        match result {
            Some(ProbeResult::Port(replica, is_free)) => self.registry.on_port_checked(replica, is_free, now),
            Some(ProbeResult::Health(replica, outcome)) => self.registry.on_checked(replica, outcome, now),
            None => {}
        }
    }

    fn on_container_events(&mut self, now: Instant) {
        for event in self.engine.as_mut().map(Engine::take_events).unwrap_or_default() {
            match event {
                ContainerEvent::Started(replica, started) => {
                    self.registry.on_container_started(replica, started, now);
                }
                ContainerEvent::Died(id, how) => self.registry.on_container_died(&id, &how, now),
                ContainerEvent::Removed(replica) => self.registry.on_container_removed(replica, now),
            }
        }
    }

    pub(crate) fn tick(&mut self, cx: &mut impl Context) {
        if let Some(engine) = &mut self.engine {
            engine.tick(cx);
            self.on_container_events(cx.now());
        }
        self.registry.tick(cx.now());
    }

    /// Returns when [`Controller::tick`] must be called next.
    pub(crate) fn next_tick(&self) -> Option<Instant> {
        let engine = self.engine.as_ref().and_then(Engine::next_tick);
        self.registry.next_tick().into_iter().chain(engine).min()
    }

    /// Executes the registry's actions, including any further actions that result from them.
    pub(crate) fn execute_actions(&mut self, cx: &mut impl Context) {
        loop {
            let actions = self.registry.take_actions();
            if actions.is_empty() {
                break;
            }
            for action in actions {
                self.execute(action, cx);
            }
        }
        if self.has_successor {
            for request in self.registry.take_deferred() {
                self.forwarding.send(&self.config, &request, cx);
            }
        }
    }

    fn execute(&mut self, action: Action, cx: &mut impl Context) {
        match action {
            Action::CheckPort(replica, port) => self.probes.check_port(replica, port, cx),
            Action::Spawn(replica, port) => {
                let child = cx.spawn(self.command(replica, port));
                self.registry.on_spawned(replica, child);
            }
            Action::StartContainer(replica, name) => {
                if let Some(engine) = &mut self.engine {
                    engine.start(replica, &name, cx);
                }
            }
            Action::RemoveContainer(replica, id, mode) => {
                if let Some(engine) = &mut self.engine {
                    engine.remove(replica, &id, mode, cx);
                }
            }
            Action::CheckHealth(replica, at, by) => {
                let check = self.registry.health_check_of(replica);
                let dial = Dial { to: at, from: None, tls: self.registry.tls_of(replica), by };
                self.probes.check_health_over(dial, replica, &check, cx);
            }
            Action::CancelProbes(replica) => self.probes.cancel(replica, cx),
            Action::Signal(child, signal) => cx.signal(child, signal),
            Action::Adopt(child) => cx.adopt(child),
            Action::SendChange(ReplicaInstance { index, id }, change) => {
                cx.send_to_all_cores(Message::ReplicaChanged {
                    number: self.changes,
                    index: index.0,
                    id,
                    change,
                });
                self.changes += 1;
            }
            Action::LookUp(ticket, host) => cx.resolve(ticket, &host),
            Action::SendExpected(is_expected) => {
                cx.send_to_all_cores(Message::ReplicasExpected { is_expected });
            }
            Action::Warn(message) => {
                if let Some(warn) = self.config.warn {
                    warn(&message);
                }
            }
            Action::Inform(message) => {
                if let Some(inform) = self.config.inform {
                    inform(&message);
                }
            }
            Action::Respond(requester, status, body) => requester.respond(status, body, cx),
            Action::AllStopped => self.has_stopped = true,
        }
    }

    fn command(&self, replica: ReplicaInstance, port: u16) -> Command {
        let Driver::Process { command, .. } = &self.config.driver else {
            unreachable!("only the process driver spawns commands")
        };
        let fill = |word: &str| -> Box<str> {
            word.replace("{port}", &port.to_string())
                .replace("{host}", "127.0.0.1")
                .replace("{id}", &replica.id.to_string())
                .into()
        };
        let mut words = command.iter().map(|word| fill(word));
        let is_ours = |name: &str| matches!(name, "PORT" | "HOST");
        let mut env = self.config.replica_env.clone();
        env.retain(|(name, _)| !is_ours(name));
        env.extend([("PORT".into(), port.to_string().into()), ("HOST".into(), "127.0.0.1".into())]);
        Command {
            program: words.next().unwrap_or_default(),
            args: words.collect(),
            env,
            limits: self.config.shows_output.then_some(Limit::StandardError).into_iter().collect(),
            ..Command::default()
        }
    }
}
