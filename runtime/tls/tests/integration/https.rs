//! Tests that a program can make HTTP and HTTPS requests without configuring TLS through `Runtime::tls`. The requests go to Python's HTTP
//! server.

use ringwise::http::client::{ClientError, ClientErrorKind, ClientRequest, ClientResponse, HttpClient};
use ringwise::prelude::*;
use std::process::Command;

/// A Python script that starts two echo servers, one plain and one with TLS. It then runs the client, whose command line is given in the
/// script's arguments. `SSL_CERT_FILE` makes the client trust the server's certificate instead of the operating system's authorities.
const SERVERS: &str = r#"
import http.server, os, ssl, subprocess, sys, threading

class Echo(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.send_header("Client-Port", self.client_address[1])
        self.end_headers()
        self.wfile.write(body)

words = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost -keyout key -out cert"
subprocess.run(words.split(), check=True)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("cert", "key")
plain, secure = (http.server.ThreadingHTTPServer(("127.0.0.1", 0), Echo) for _ in range(2))
secure.socket = context.wrap_socket(secure.socket, server_side=True)
for server in plain, secure:
    threading.Thread(target=server.serve_forever, daemon=True).start()
os.environ.update(SSL_CERT_FILE="cert", ECHO_PORTS=f"{plain.server_port} {secure.server_port}")
os._exit(subprocess.run(sys.argv[1:]).returncode)
"#;

/// Sends its requests one after the other, and then stops.
struct Caller {
    http: HttpClient<()>,
    requests: std::vec::IntoIter<ClientRequest>,
    results: Vec<Result<ClientResponse, ClientError>>,
}

impl Service for Caller {
    type Config = Vec<ClientRequest>;
    type Message = ();

    fn start(requests: &Self::Config, _: &mut impl Context<Message = ()>) -> Self {
        Self { http: HttpClient::default(), requests: requests.clone().into_iter(), results: Vec::new() }
    }

    fn on_turn_end(&mut self, cx: &mut impl Context<Message = ()>) {
        self.results.extend(self.http.finished().map(|((), result)| result));
        if self.http.is_empty() {
            match self.requests.next() {
                Some(request) => self.http.send(request, (), cx),
                None => cx.shutdown_complete(),
            }
        }
    }

    fn on_open(&mut self, conn: ConnId, _: Opened, cx: &mut impl Context<Message = ()>) {
        self.http.on_open(conn, cx);
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        self.http.on_bytes(conn, input, cx);
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = ()>) {
        self.http.on_writable(conn, cx);
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context<Message = ()>) {
        self.http.on_close(conn, reason, cx);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = ()>) {
        self.http.on_timer(timer, cx);
    }
}

#[test]
fn requests_trust_the_system_authorities_and_reuse_connections() {
    let Ok(ports) = std::env::var("ECHO_PORTS") else {
        let folder = tempfile::tempdir().unwrap();
        let mut python = Command::new("python3");
        python.args(["-c", SERVERS]).arg(std::env::current_exe().unwrap()).arg("https::");
        let output = python.current_dir(&folder).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
        return;
    };
    let (plain, secure) = ports.split_once(' ').unwrap();
    let body = b"0123456".repeat(600_000);
    let trusted = format!("https://localhost:{secure}");
    let urls =
        [&format!("http://localhost:{plain}"), &trusted, &trusted, &format!("https://127.0.0.1:{secure}")];
    let requests = urls.map(|url| ClientRequest::post(url).body(&*body)).to_vec();
    let shards = Runtime::new(requests).cores([reactor::allowed_cores()[0]]).try_run::<Caller>().unwrap();
    let results = &shards[0].results;
    let responses = [0, 1, 2].map(|index| results[index].as_ref().unwrap());
    assert!(responses.iter().all(|response| response.body == body));
    assert_eq!(responses[1].header("client-port").unwrap(), responses[2].header("client-port").unwrap());
    let wrong_name = results[3].as_ref().err().map(ClientError::kind);
    assert_eq!(wrong_name, Some(&ClientErrorKind::Connect(DisconnectReason::Untrusted)));
}
