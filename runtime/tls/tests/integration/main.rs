//! Tests that a service learns the results of its TLS handshakes, both on real sockets and in the simulator.

mod https;
mod key_exchange;
mod records;

use ringwise::prelude::*;
use ringwise::sim::{self, Client, Faults, Say};
use ringwise::types::tls::CertificateFiles;
use ringwise::{Dial, Identity, ListenerId, Listening, NodeId, Tls, TlsConfig, TlsSession};
use std::net::SocketAddr;
use std::process::Command;

/// Dials its own TLS listener, or the configured server, and records the events of both ends.
struct Mirror {
    config: Config,
    events: Vec<String>,
}

/// The TLS server name to request, and the address to dial. If the address is `None`, the service dials its own listener.
type Config = (&'static str, Option<SocketAddr>);

const SUCCESS: [&str; 3] = ["Some(\"node0\") opened by node0", "None opened by node0", "received early"];

impl Service for Mirror {
    type Config = Config;
    type Message = ();

    fn start(config: &Config, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen_tls(SocketAddr::from(([127, 0, 0, 1], 0)));
        Self { config: *config, events: Vec::new() }
    }

    fn on_listen(&mut self, _: ListenerId, event: Listening, cx: &mut impl Context<Message = ()>) {
        let own = match event {
            Listening::Bound(own) => own,
            Listening::Failed(why) => return cx.fail(&why),
        };
        let (name, server) = self.config;
        let tls = Some(Tls::new(name));
        let by = cx.now() + Duration::from_secs(60);
        let conn = cx.dial(Dial { to: server.map_or(own, Address::Ip), from: None, tls, by });
        cx.write(conn, b"early\n");
        cx.close_write(conn);
    }

    fn on_open(&mut self, conn: ConnId, _: Opened, cx: &mut impl Context<Message = ()>) {
        let session = cx.tls_session(conn).unwrap();
        self.events.push(format!(
            "{:?} opened by {}",
            session.server_name,
            session.identity.unwrap().subject
        ));
    }

    fn on_bytes(&mut self, _: ConnId, input: &mut Input<'_>, _: &mut impl Context<Message = ()>) {
        self.events.extend(input.line().map(|line| format!("received {}", line.trim_ascii().escape_ascii())));
    }

    fn on_read_closed(&mut self, _: ConnId, cx: &mut impl Context<Message = ()>) {
        self.finish(cx);
    }

    fn on_close(&mut self, _: ConnId, reason: DisconnectReason, cx: &mut impl Context<Message = ()>) {
        if reason != DisconnectReason::Closed {
            self.events.push(format!("{reason:?}"));
        }
        self.finish(cx);
    }
}

impl Mirror {
    /// Stops the service if it runs on real sockets. A simulated node stays alive, so that the test can inspect it.
    fn finish(&self, cx: &mut impl Context<Message = ()>) {
        if cx.shard().node == REAL_NODE {
            cx.shutdown_complete();
        }
    }

    #[track_caller]
    fn assert_events(&self, expected: &[&str]) {
        let has_all = expected.iter().all(|event| self.events.iter().any(|seen| seen == event));
        assert!(has_all && self.events.len() == expected.len(), "{:?}", self.events);
    }
}

const REAL_NODE: NodeId = NodeId(7);

fn run_for_real(server_name: &'static str, tls: TlsConfig) -> Result<Mirror, String> {
    let runtime = Runtime::new((server_name, None)).cores([reactor::allowed_cores()[0]]).tls(tls);
    let shards = runtime.with(|settings| settings.node = REAL_NODE).try_run::<Mirror>();
    shards.map(|mut shards| shards.remove(0)).map_err(|error| error.sentence)
}

#[test]
fn real_handshakes_report_identities_and_refusals() {
    let folder = tempfile::tempdir().unwrap();
    let words = "req -x509 -newkey ed25519 -nodes -subj /CN=node0 -addext subjectAltName=DNS:node0 -keyout key -out cert";
    assert!(
        Command::new("openssl")
            .args(words.split(' '))
            .current_dir(&folder)
            .output()
            .unwrap()
            .status
            .success()
    );
    let [cert, key] = ["cert", "key"].map(|name| folder.path().join(name));
    let mut tls = TlsConfig::with_certificate(&cert, &key);
    run_for_real("node0", tls.clone()).unwrap().assert_events(&["Untrusted"]);
    tls.client_ca = Some(cert.clone());
    let dial = tls.dial.as_mut().unwrap();
    dial.certificate = Some(CertificateFiles::new(&cert, key));
    dial.ca = Some(cert);
    run_for_real("node0", tls.clone()).unwrap().assert_events(&SUCCESS);
    run_for_real("other", tls).unwrap().assert_events(&["Untrusted"]);
    assert!(
        run_for_real("node0", TlsConfig::default()).is_err_and(|why| why.contains("without a certificate"))
    );
}

#[test]
fn simulated_dials_check_the_name_and_the_trust() {
    let mock = SocketAddr::from(([127, 0, 0, 1], 443));
    for (config, untrusted, expected) in [
        (("node0", None), "", &SUCCESS[..]),
        (("other", None), "", &["Untrusted"]),
        (("node0", None), "node0", &["Untrusted"]),
        (("mock", Some(mock)), "", &["None opened by mock"]),
        (("mock", Some(mock)), "mock", &["Untrusted"]),
    ] {
        sim::seeds(5).cores(1).faults(Faults::rough()).run::<Mirror>(config, |sim| {
            sim.serve_at(mock, |_: Client, _: &mut Vec<u8>, _: &mut Say| {});
            sim.set_certificate(mock, "mock");
            sim.set_untrusted(untrusted, true);
            sim.kill(NodeId(0));
            sim.restart(NodeId(0));
            sim.run_for(Duration::from_secs(10));
            sim.shard(NodeId(0), CoreId(0)).assert_events(expected);
        });
    }
}

#[test]
fn simulated_listener_hides_refused_clients_from_the_service() {
    sim::seeds(5).cores(1).run::<Mirror>(("node0", None), |sim| {
        sim.require_client_certificates();
        sim.set_untrusted("expired", true);
        let plain = sim.client();
        let [anonymous, expired, ann] = [None, Some("expired"), Some("ann")].map(|name| {
            let mut session = TlsSession::default();
            session.identity = name.map(|name| Identity { subject: name.into() });
            sim.connect_tls(NodeId(0), 0, session)
        });
        sim.run_for(Duration::from_secs(10));
        let refused = Some(DisconnectReason::Untrusted);
        let reasons = [plain, anonymous, expired, ann].map(|client| sim.disconnected(client));
        assert_eq!(reasons, [Some(DisconnectReason::Reset), refused, refused, None]);
        sim.shard(NodeId(0), CoreId(0)).assert_events(&[&SUCCESS[..], &["None opened by ann"]].concat());
    });
}
