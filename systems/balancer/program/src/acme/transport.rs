//! Runs `instant-acme` on our blocking HTTP client. Because the client blocks, the library's futures complete on their first poll
//! and need no async runtime.

use super::schedule::{Millis, SECOND};
use bytes::Bytes;
use cli::network::connect::{self, Stream};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream, ToSocketAddrs as _};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, SystemTime};
use tls::Credentials;
use web::client::{BlockingResponse, ClientRequest};
use wire::http::Method;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit for the TLS handshake, the request and the response together.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// A longer response is an error. A certificate chain has a few KiB.
const BODY_BYTES_MAX: u64 = 1 << 20;

/// Runs a future whose only I/O goes through [`Transport`].
pub(super) fn complete<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => unreachable!("the transport blocks instead of yielding"),
    }
}

/// Sends each request on a new TLS connection.
#[derive(Clone)]
pub(super) struct Transport {
    credentials: Arc<Credentials>,
    /// The delay in the last response's `Retry-After` header. It is recorded here, because the errors of `instant-acme` do not
    /// include it.
    retry_after: Arc<AtomicI64>,
}

impl Transport {
    pub(super) fn new(credentials: Arc<Credentials>) -> Self {
        Self { credentials, retry_after: Arc::default() }
    }

    /// Returns the delay in the last response's `Retry-After`, or 0.
    pub(super) fn take_retry_after(&self) -> Millis {
        self.retry_after.swap(0, Ordering::Relaxed)
    }

    fn fetch(&self, request: ClientRequest) -> io::Result<BytesResponse> {
        let (Some(address), Some(name)) = (request.address(), request.tls_name().map(str::to_owned)) else {
            return Err(io::Error::other("it is not an https:// URL"));
        };
        let socket = connect::to_any(address.to_string().to_socket_addrs()?, CONNECT_TIMEOUT)?;
        socket.set_nodelay(true)?;
        with_deadline(socket.try_clone()?, || {
            self.exchange(Stream::new(socket, &name, Some(&self.credentials))?, request)
        })
    }

    fn exchange(&self, stream: impl Read + Write, request: ClientRequest) -> io::Result<BytesResponse> {
        let mut response = BlockingResponse::fetch(stream, request)?;
        let delay = response.header("retry-after").and_then(parse_retry_after);
        self.retry_after.store(delay.unwrap_or(0), Ordering::Relaxed);
        let status = response.status();
        if status >= 300 && !response.header("content-type").is_some_and(|media| media.contains("json")) {
            return Err(io::Error::other(format!("the response has status {status}")));
        }
        let mut head = http::Response::builder().status(status);
        for name in ["location", "replay-nonce"] {
            if let Some(value) = response.header(name) {
                head = head.header(name, value);
            }
        }
        // `instant-acme` refuses renewal information that lacks this header. Its value is in `retry_after`.
        head = head.header("retry-after", "0");
        let mut body = Vec::new();
        if response.by_ref().take(BODY_BYTES_MAX + 1).read_to_end(&mut body)? as u64 > BODY_BYTES_MAX {
            return Err(io::Error::other("the response is too large"));
        }
        Ok(head.body(BodyWrapper::from(body)).map_err(io::Error::other)?.into())
    }
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let transport = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            // `instant-acme` can convert only the body of a response to bytes, so wrap the request's body in a response.
            let body = BytesResponse::from(http::Response::new(body)).body.into_bytes().await;
            let mut request = ClientRequest::new(Method::of(head.method.as_str()), head.uri.to_string());
            for (name, value) in &head.headers {
                request = request.header(name, value);
            }
            transport
                .fetch(request.body(body.map_err(Error::Other)?))
                .map_err(|error| Error::Other(format!("the request to {} failed: {error}", head.uri).into()))
        })
    }
}

/// Shuts the socket down if `exchange` takes too long. A socket timeout would not be enough, because it limits each read and not
/// the whole exchange.
fn with_deadline<T>(socket: TcpStream, exchange: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let (done, wait) = mpsc::channel();
    let watchdog = std::thread::Builder::new().name("acme-timeout".into()).spawn(move || {
        wait.recv_timeout(EXCHANGE_TIMEOUT).is_err() && socket.shutdown(Shutdown::Both).is_ok()
    })?;
    let outcome = exchange();
    let _ = done.send(());
    if watchdog.join().unwrap_or_default() { Err(ErrorKind::TimedOut.into()) } else { outcome }
}

/// Parses a number of seconds or an HTTP date.
fn parse_retry_after(value: &str) -> Option<Millis> {
    if let Ok(seconds) = value.parse::<u32>() {
        return Some(Millis::from(seconds) * SECOND);
    }
    let delay = httpdate::parse_http_date(value).ok()?.duration_since(SystemTime::now()).ok()?;
    delay.as_millis().try_into().ok()
}
