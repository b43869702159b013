//! Tests that a dial (an outgoing connection attempt) tries every address of a host name. The test runs itself again in a mount namespace,
//! with a hosts file of its own.

use crate::run_alone;
use machine::{Address, ConnId, Context, Dial, DisconnectReason, Input, Service};
use reactor::RuntimeConfig;
use socket2::{Domain, Socket, Type};
use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs as _};
use std::process::Command;
use std::time::Duration;

/// The hosts file. 127.0.0.2 and 127.0.0.5 refuse connections, 127.0.0.3 never answers, and 127.0.0.4 runs an echo server.
const HOSTS: &str = "127.0.0.2 refusing-first refusing\n127.0.0.3 hanging-first hanging\n\
                     127.0.0.4 refusing-first hanging-first\n127.0.0.5 refusing hanging\n";
const NAMES: [(&str, Result<(), DisconnectReason>); 4] = [
    ("hanging", Err(DisconnectReason::TimedOut)),
    ("hanging-first", Ok(())),
    ("refusing", Err(DisconnectReason::Refused)),
    ("refusing-first", Ok(())),
];
const IN_NAMESPACE: &str = "DIALS_IN_NAMESPACE";

/// Dials every host name, writes one byte, and records whether that byte was echoed.
#[derive(Default)]
struct Dialler {
    names: BTreeMap<ConnId, &'static str>,
    outcomes: BTreeMap<&'static str, Result<(), DisconnectReason>>,
}

impl Dialler {
    fn finish(&mut self, conn: ConnId, outcome: Result<(), DisconnectReason>, cx: &mut impl Context) {
        assert!(self.outcomes.insert(self.names[&conn], outcome).is_none());
        cx.close(conn);
        if self.outcomes.len() == NAMES.len() {
            cx.shutdown_complete();
        }
    }
}

impl Service for Dialler {
    type Config = u16;
    type Message = ();

    fn start(port: &u16, cx: &mut impl Context<Message = ()>) -> Self {
        let mut dialler = Self::default();
        for (name, expected) in NAMES {
            let seconds = if expected == Err(DisconnectReason::TimedOut) { 1 } else { 30 };
            let by = cx.now() + Duration::from_secs(seconds);
            let conn = cx.dial(Dial { to: Address::Name(name.into(), *port), from: None, tls: None, by });
            cx.write(conn, b"x");
            dialler.names.insert(conn, name);
        }
        dialler
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        assert_eq!(input.bytes(), b"x");
        self.finish(conn, Ok(()), cx);
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context<Message = ()>) {
        self.finish(conn, Err(reason), cx);
    }
}

#[test]
fn dial_tries_every_address_of_a_host_name() {
    let _alone = run_alone();
    if std::env::var_os(IN_NAMESPACE).is_some() {
        return dial_names();
    }
    if !Command::new("unshare").args(["-rm", "true"]).status().is_ok_and(|status| status.success()) {
        return eprintln!("skipped: this user cannot make a mount namespace");
    }
    let hosts = concat!(env!("CARGO_TARGET_TMPDIR"), "/dials-hosts");
    std::fs::write(hosts, HOSTS).unwrap();
    let mut command = Command::new("unshare");
    command.args(["-rm", "sh", "-c", r#"mount --bind "$0" /etc/hosts && exec "$1" dials::"#, hosts]);
    // Without RESOLV_MULTI, the C library may return only the first matching line.
    command.arg(std::env::current_exe().unwrap()).env(IN_NAMESPACE, "1").env("RESOLV_MULTI", "on");
    let output = command.output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
}

fn dial_names() {
    let serving = TcpListener::bind("127.0.0.4:0").unwrap();
    let port = serving.local_addr().unwrap().port();
    for name in ["refusing-first", "hanging-first"] {
        assert_eq!((name, port).to_socket_addrs().unwrap().nth(1), serving.local_addr().ok());
    }
    // The kernel drops connection requests once the backlog is full.
    let hanging = SocketAddr::from(([127, 0, 0, 3], port));
    let full = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    full.bind(&hanging.into()).and_then(|()| full.listen(0)).unwrap();
    while TcpStream::connect_timeout(&hanging, Duration::from_millis(200)).is_ok() {}
    std::thread::spawn(move || {
        for mut stream in serving.incoming().flatten() {
            let mut byte = [0];
            stream.read_exact(&mut byte).and_then(|()| stream.write_all(&byte)).unwrap();
        }
    });
    let mut config = RuntimeConfig::new("dials", port);
    config.cores = reactor::allowed_cores()[..1].to_vec();
    let services = reactor::run::<Dialler>(config).unwrap();
    assert_eq!(services[0].outcomes, BTreeMap::from(NAMES));
}
