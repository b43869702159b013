//! Starts the processes of replicas, and tracks their ports and files.

use super::host_calls::{Outcome, Preparation};
use super::{Controller, Pool, Process};
use crate::config::{Driver, Role, Run};
use crate::message::Context;
use crate::replica_id::{PoolId, ReplicaInstance};
use crate::replicas::ReplicaState;
use machine::{Address, ChildEvent, ChildId, Command, Limit, RunAs, Sandbox};

/// The shell's arguments for a command whose output is captured. They are followed by the path of the output FIFO and then by
/// the command. The shell redirects its output to the FIFO and replaces itself with the command. The FIFO is opened for
/// reading as well as writing, so that it always has a reader and the replica never gets SIGPIPE.
const REDIRECTION: [&str; 3] = ["-c", r#"exec 1<>"$1" 2>&1; shift; exec "$@""#, "sh"];

/// The variables that describe the balancer's user. A process of another user does not inherit them.
const USER_VARIABLES: [&str; 5] = ["HOME", "USER", "LOGNAME", "STATE_DIRECTORY", "XDG_RUNTIME_DIR"];

impl Controller {
    pub(super) fn start_process(
        &mut self,
        id: PoolId,
        pool: &mut Pool,
        replica: ReplicaInstance,
        port: u16,
        cx: &mut impl Context,
    ) {
        let process = self.register(id, pool, replica, port);
        if process.has_files || !pool.config.replicas.hidden_paths.is_empty() {
            let name = pool.registry.replica_of_run(replica.id).map_or("", |replica| &replica.name);
            let run = pool.run(replica.id, name);
            let settings = pool.config.replicas.clone();
            pool.host_calls += 1;
            self.call_host(
                move |host| {
                    let fifo = if process.has_files { host.open_run(&run) } else { None };
                    Outcome::Prepared(process, Preparation { fifo, hidden: host.hidden_paths(&settings) })
                },
                cx,
            );
        } else {
            self.spawn(pool, process, Preparation::default(), cx);
        }
    }

    pub(super) fn adopt_process(
        &mut self,
        id: PoolId,
        pool: &mut Pool,
        child: ChildId,
        cx: &mut impl Context,
    ) {
        cx.adopt(child);
        let Some(replica) = pool.registry.replicas().iter().find(|replica| replica.child == Some(child))
        else {
            return;
        };
        let port = if let Some(Address::Ip(at)) = replica.address { at.port() } else { 0 };
        let process = self.register(id, pool, replica.instance, port);
        self.children.insert(child, process);
        if process.has_files {
            let run = Run { is_adopted: true, ..pool.run(replica.instance.id, &replica.name) };
            pool.host_calls += 1;
            self.call_host(
                move |host| {
                    host.open_run(&run);
                    Outcome::Done(id)
                },
                cx,
            );
        }
    }

    fn register(&mut self, id: PoolId, pool: &Pool, replica: ReplicaInstance, port: u16) -> Process {
        self.ports.insert(port);
        let has_files = self.config.host.is_some() && (pool.version.is_some() || port == 0);
        Process { pool: id, replica, port, has_files }
    }

    /// Spawns a process after the host has prepared its files. Spawns nothing if the replica was stopped in the meantime.
    pub(super) fn on_prepared(&mut self, process: Process, prepared: Preparation, cx: &mut impl Context) {
        let mut pool = self.pools.remove(&process.pool).expect("a pool stays open during its host calls");
        pool.host_calls -= 1;
        let replica = pool.registry.replica_of_run(process.replica.id);
        let is_wanted = replica.is_some_and(|replica| matches!(replica.state, ReplicaState::Starting { .. }));
        // Without its own directory, the socket could be one that another user has created.
        let lacks_directory = prepared.fifo.is_none() && pool.run(0, "").socket_user.is_some();
        if is_wanted && lacks_directory {
            pool.registry.on_unprepared(
                process.replica,
                "has no directory for its socket; see the balancer's log",
                cx.now(),
            );
        }
        let is_wanted = is_wanted && !lacks_directory;
        if is_wanted {
            self.spawn(&mut pool, process, prepared, cx);
        }
        self.pools.insert(process.pool, pool);
        if !is_wanted {
            self.clean_up(process, cx);
        }
    }

    pub(crate) fn on_child(&mut self, child: ChildId, event: &ChildEvent, cx: &mut impl Context) {
        if !matches!(event, ChildEvent::Started { .. })
            && let Some(process) = self.children.remove(&child)
            && let Some(pool) = self.pool_mut(process.pool)
        {
            pool.on_child(child, event, cx.now());
            self.clean_up(process, cx);
        }
    }

    fn clean_up(&mut self, process: Process, cx: &mut impl Context) {
        self.ports.remove(&process.port);
        if let Some(pool) = self.pool_mut(process.pool).filter(|_| process.has_files) {
            pool.host_calls += 1;
            self.call_host(
                move |host| {
                    host.close_run(process.replica.id);
                    Outcome::Done(process.pool)
                },
                cx,
            );
        }
    }

    fn spawn(&mut self, pool: &mut Pool, process: Process, prepared: Preparation, cx: &mut impl Context) {
        let child = cx.spawn(self.command(pool, process, prepared));
        self.children.insert(child, process);
        pool.registry.on_spawned(process.replica, child);
    }

    /// Returns the shell that starts the command. The shell should pass all environment variables on to the command, but
    /// Debian's `/bin/sh` drops variables with names such as `server.port`. If `env` has such a name and bash is installed, bash is used
    /// instead. The options `--norc` and `-p` prevent bash from reading startup files.
    fn shell_for(&self, env: &[(Box<str>, Box<str>)]) -> &'static [&'static str] {
        let is_identifier = |name: &str| {
            !name.starts_with(|first: char| first.is_ascii_digit())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        };
        let needs_bash = !env.iter().all(|(name, _)| is_identifier(name));
        if needs_bash && self.config.replicas.has_bash {
            &["/bin/bash", "--norc", "-p"]
        } else {
            &["/bin/sh"]
        }
    }

    fn command(&self, pool: &Pool, Process { replica, port, .. }: Process, prepared: Preparation) -> Command {
        let fifo = prepared.fifo.as_deref();
        let config = &pool.config;
        let Driver::Process { command, .. } = &config.replicas.driver else {
            unreachable!("only the process driver spawns commands")
        };
        let socket = pool.registry.socket_of(replica.id);
        let fill = |word: &str| -> Box<str> {
            word.replace("{port}", &port.to_string())
                .replace("{host}", "127.0.0.1")
                .replace("{id}", &replica.id.to_string())
                .replace("{socket}", socket.as_deref().unwrap_or("{socket}"))
                .into()
        };
        let address = [("PORT".into(), port.to_string().into()), ("HOST".into(), "127.0.0.1".into())];
        let directory = config.replicas.directory.clone().map(|path| ("PWD".into(), path));
        let mut env = self.config.replicas.inherited_variables.clone();
        let user = config.lifecycle.user.as_ref();
        env.retain(|(name, _)| user.is_none() || !USER_VARIABLES.contains(&&**name));
        for variable in config
            .replicas
            .variables
            .iter()
            .chain(&directory)
            .chain(address.iter().filter(|_| socket.is_none() && config.role == Role::Replicas))
        {
            env.retain(|(name, _)| *name != variable.0);
            env.push(variable.clone());
        }
        let shell = self.shell_for(&env);
        let prefix = match (user, fifo) {
            (None, Some(fifo)) => [shell, &REDIRECTION, &[fifo]].concat(),
            (Some(_), _) | (None, None) => Vec::new(),
        };
        let mut words = prefix.into_iter().map(Box::from).chain(command.iter().map(|word| fill(word)));
        Command {
            program: words.next().unwrap_or_default(),
            args: words.collect(),
            env,
            dir: config.replicas.directory.clone(),
            limits: config.replicas.shows_output.then_some(Limit::StandardError).into_iter().collect(),
            user: user.map(|name| RunAs { name: name.clone(), output: fifo.map(Into::into) }),
            // Otherwise a stop would silently kill a server as soon as its wrapper has exited.
            stops_group: true,
            sandbox: Sandbox { hidden: prepared.hidden, ..Sandbox::default() },
            ..Command::default()
        }
    }
}
