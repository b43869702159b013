//! Connects to Redis in up to three round trips: ask a Sentinel for the master (if the URL names Sentinels), log in and check the server,
//! and then load the scripts and subscribe.

use super::diagnosis::{self, Failure};
use super::socket::Socket;
use super::{Event, Link, Redis, Request, Value};
use crate::config::redis_url::{Login, address};
use machine::{Address, Context, CoreId};

impl Redis {
    pub(super) fn connect(&mut self, target: Option<Address>, cx: &mut impl Context) {
        if let Some(password) = (self.reread_password)() {
            self.url.set_password(&password);
        }
        if target.is_none() && self.url.master_name.is_some() {
            return self.dial_sentinel(cx);
        }
        let server = target.unwrap_or_else(|| self.take_host());
        self.dial_server(server, cx);
    }

    fn take_host(&mut self) -> Address {
        let host = self.hosts[self.next_host].clone();
        self.next_host = (self.next_host + 1) % self.hosts.len();
        host
    }

    /// Asks the next Sentinel for the master's address, and subscribes to failover announcements. Does nothing if the URL has no Sentinels.
    pub(super) fn dial_sentinel(&mut self, cx: &mut impl Context) {
        let Some(name) = self.url.master_name.clone() else { return };
        let mut socket = Socket::dial(self.take_host(), self.url.is_tls(), cx);
        if self.url.sentinel_login == Login::default() {
            // The URL has no login for Sentinels. Most Sentinels have either no password or the master's password, so try the master's
            // login and ignore an error.
            log_in(&mut socket, &self.url.login, Request::Optional, cx);
        } else {
            log_in(&mut socket, &self.url.sentinel_login, Request::Required, cx);
        }
        socket.send(Request::MasterAddress, &[b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", name.as_bytes()], cx);
        socket.send(Request::Optional, &[b"SUBSCRIBE", b"+switch-master"], cx);
        self.sockets.insert(Link::Sentinel, socket);
    }

    pub(super) fn dial_server(&mut self, server: Address, cx: &mut impl Context) {
        let mut socket = Socket::dial(server, self.url.is_tls(), cx);
        log_in(&mut socket, &self.url.login, Request::Required, cx);
        socket.send(Request::Info, &[b"INFO"], cx);
        if self.url.database != 0 {
            socket.send(Request::Required, &[b"SELECT", self.url.database.to_string().as_bytes()], cx);
        }
        if self.migration.is_some() {
            socket.send(Request::Required, &[b"ASKING"], cx);
        }
        self.sockets.insert(Link::Commands, socket);
        self.send_trial_write(Link::Commands, cx);
    }

    /// Tests whether the server accepts writes by deleting a key that never exists. Checking the server's role would not be enough,
    /// because a `dht` follower accepts writes and forwards them.
    pub(super) fn send_trial_write(&mut self, link: Link, cx: &mut impl Context) {
        let key = format!("{}trial-write", self.url.key_prefix());
        self.socket(link).send(Request::TrialWrite, &[b"DEL", key.as_bytes()], cx);
    }

    fn load_and_subscribe(&mut self, cx: &mut impl Context) {
        let commands = self.sockets.get_mut(&Link::Commands).expect("the server has just replied");
        self.digests.clear();
        for script in &self.scripts {
            commands.send(Request::LoadScript, &[b"SCRIPT", b"LOAD", script.as_bytes()], cx);
        }
        let mut socket = Socket::dial(commands.address.clone(), self.url.is_tls(), cx);
        log_in(&mut socket, &self.url.login, Request::Required, cx);
        for channel in &self.channels {
            socket.send(Request::Required, &[b"SUBSCRIBE", channel.as_bytes()], cx);
        }
        self.sockets.insert(Link::Subscriptions, socket);
    }

    pub(super) fn on_handshake_reply(
        &mut self,
        link: Link,
        request: Request,
        reply: &Value,
        cx: &mut impl Context,
    ) -> Result<(), Failure> {
        match (request, reply) {
            (Request::Optional, _) => {}
            (Request::MasterAddress, _) => self.on_master_address(reply, cx)?,
            (Request::Nodes(redirection), _) => self.on_nodes(link, redirection, reply.as_str(), cx)?,
            (Request::KeysLeft, _) => self.on_keys_left(link, reply, cx)?,
            (Request::TrialWrite, _) if link == Link::Source => {
                return Err(Failure::Transient(
                    "no longer redirects to the node that was importing the hash slot".into(),
                ));
            }
            (Request::Info, Value::Error(error))
                if error.starts_with("DENIED") || error.contains("max number") =>
            {
                return Err(Failure::from_error(error));
            }
            (Request::Info, _) => {
                diagnosis::check_server(reply.as_str(), self.url.master_name.is_some())?;
                self.on_memory_info(reply.as_str(), cx);
            }
            (Request::MemoryInfo, Value::Error(_)) => {}
            (Request::MemoryInfo, _) => self.on_memory_info(reply.as_str(), cx),
            (Request::TrialWrite, Value::Error(error)) if diagnosis::refuses_only_writes(error) => {
                self.load_and_subscribe(cx);
            }
            (_, Value::Error(error)) => return Err(Failure::from_error(error)),
            (Request::TrialWrite, _) => self.load_and_subscribe(cx),
            (Request::LoadScript, _) => self.digests.push(reply.as_str().into()),
            (Request::Required | Request::Command, _) => {}
        }
        let is_answered = |link| self.sockets.get(&link).is_some_and(|socket| socket.pending() == 0);
        if !self.is_connected() && is_answered(Link::Commands) && is_answered(Link::Subscriptions) {
            self.on_connected(cx);
        }
        Ok(())
    }

    fn on_memory_info(&mut self, info: &str, cx: &impl Context) {
        let problem = diagnosis::eviction_problem(info);
        if let Some(problem) = &problem
            && self.eviction_problem.is_none()
            && cx.core() == CoreId(0)
        {
            (self.log)(problem);
        }
        self.eviction_problem = problem;
    }

    fn on_connected(&mut self, cx: &mut impl Context) {
        let server = self.socket(Link::Commands).address.clone();
        if core::mem::take(&mut self.outage).failures > 0 {
            self.log_once(format!("connected to the store at {server}"), cx);
        }
        self.learn_host(server);
        self.has_connected = true;
        self.events.push_back(Event::Connected);
        self.ping(cx);
    }

    fn on_master_address(&mut self, reply: &Value, cx: &mut impl Context) -> Result<(), Failure> {
        match reply {
            Value::Array(items) if items.len() == 2 => {
                self.on_master(items[0].as_str(), items[1].as_str(), cx)
            }
            Value::Error(error) if error.starts_with("NOAUTH") => Err(Failure::Misconfigured(
                "requires its own password; add ?sentinel_password= to the URL".into(),
            )),
            Value::Error(error) => Err(Failure::from_error(error)),
            _ => {
                let name = self.url.master_name.as_deref().unwrap_or_default();
                Err(Failure::Transient(format!(
                    "knows no master named {name} (either a failover is in progress, or the name in the URL is wrong)"
                ).into()))
            }
        }
    }

    pub(super) fn on_switch_master(&mut self, message: &str, cx: &mut impl Context) -> Result<(), Failure> {
        match message.split(' ').collect::<Vec<_>>()[..] {
            [name, _, _, host, port] if Some(name) == self.url.master_name.as_deref() => {
                self.on_master(host, port, cx)
            }
            _ => Ok(()),
        }
    }

    fn on_master(&mut self, host: &str, port: &str, cx: &mut impl Context) -> Result<(), Failure> {
        let port = port.parse().map_err(|_| Failure::Transient("reported an invalid port".into()))?;
        let master = address(host, port);
        match self.sockets.get(&Link::Commands) {
            None => self.dial_server(master, cx),
            Some(socket) if socket.address != master => {
                // Use the same Sentinel the next time, because the other Sentinels may not know of the failover yet.
                self.next_host = self.next_host.checked_sub(1).unwrap_or(self.hosts.len() - 1);
                return Err(Failure::Moved(master));
            }
            Some(_) => {}
        }
        Ok(())
    }
}

fn log_in(socket: &mut Socket<Request>, login: &Login, request: Request, cx: &mut impl Context) {
    match (&login.user[..], &login.password[..]) {
        ([], []) => {}
        // Like redis-cli, treat `WORD` in `redis://WORD@HOST` as a password.
        ([], password) | (password, []) => socket.send(request, &[b"AUTH", password], cx),
        (user, password) => socket.send(request, &[b"AUTH", user, password], cx),
    }
}
