//! HTTP in simulated tests: requests to the service, and mock servers that the service calls.

mod mock;

pub use mock::{MockHttp, MockRequest, MockResponse};

use core::time::Duration;
use machine::{DisconnectReason, Input, Instant, NodeId, Service, TlsSession};
use sim::{Client, Simulation};
use web::client::{
    ClientConfig, ClientError, ClientErrorKind, ClientRequest, ClientResponse, ResponseDecoder,
};

/// If the node is not listening, a request fails after this much virtual time. Without the delay, a test that retries in a loop would never
/// advance the clock, so the node would never restart.
const REFUSAL_DELAY: Duration = Duration::from_millis(10);

/// Adds HTTP to a [`Simulation`]. The [guide](crate::guide::outgoing) has an example.
///
/// Each request uses a new connection, with TLS if the listener requires it. The URL is usually only a path. A full URL sets the Host
/// header, but the request still goes to the simulated node. By default, a request has the same timeout as [`Simulation::run_until`].
pub trait SimHttp: sealed::Sealed {
    /// Sends a request to the first listener of the first node, and runs the simulation until the response is complete.
    ///
    /// # Errors
    /// Fails if the request is invalid, the node is down, the connection ends early, or the timeout passes.
    fn http(&mut self, request: ClientRequest) -> Result<ClientResponse, ClientError> {
        let pending = self.start_http(request);
        self.wait_http(pending)
    }

    /// Like [`http`](Self::http), but sends the requests concurrently. The results are in the order of the requests.
    fn http_all(
        &mut self,
        requests: impl IntoIterator<Item = ClientRequest>,
    ) -> Vec<Result<ClientResponse, ClientError>> {
        let pending: Vec<_> = requests.into_iter().map(|request| self.start_http(request)).collect();
        pending.into_iter().map(|pending| self.wait_http(pending)).collect()
    }

    /// Like [`http_all`](Self::http_all), but sends each request to a random node, and repeats it until it gets a response whose status is
    /// not 503, 504 or 507. The requests must be idempotent.
    ///
    /// # Panics
    /// Panics if a request is still failing after ten times the timeout of [`Simulation::run_until`].
    fn http_with_retries(&mut self, requests: impl IntoIterator<Item = ClientRequest>)
    -> Vec<ClientResponse>;

    /// Sends a request to the first listener of the first node, without running the simulation.
    fn start_http(&mut self, request: ClientRequest) -> PendingHttp {
        self.start_http_at(NodeId(0), 0, request)
    }

    /// Like [`start_http`](Self::start_http), for any node. Listeners are counted from 0 in the order of binding.
    fn start_http_at(&mut self, node: NodeId, listener: usize, request: ClientRequest) -> PendingHttp;

    /// Runs the simulation until a started request has its result. A response that has already arrived is returned even
    /// if the timeout has passed.
    ///
    /// # Errors
    /// Fails like [`http`](Self::http).
    fn wait_http(&mut self, pending: PendingHttp) -> Result<ClientResponse, ClientError>;

    /// Starts a mock server for the scheme, host and port of `url`. If a mock server already runs at that address, it keeps its open
    /// connections, but new connections go to the new server. `respond` is called for every request, whatever its path. It returns a
    /// status, a `(status, body)` pair, or a [`MockResponse`].
    ///
    /// # Panics
    /// Panics if `url` is not an `http://` or `https://` URL. The mock server panics if it receives malformed HTTP.
    fn mock_http<R: Into<MockResponse>>(
        &mut self,
        url: &str,
        respond: impl FnMut(&MockRequest) -> R + 'static,
    ) -> MockHttp;
}

mod sealed {
    pub trait Sealed {}
    impl<S: machine::Service> Sealed for sim::Simulation<S> {}
}

/// A request that a test has started. [`SimHttp::wait_http`] returns its result.
#[derive(Debug)]
pub struct PendingHttp {
    /// The connection, or `None` if the node was not listening.
    client: Result<Option<Client>, ClientError>,
    decoder: ResponseDecoder,
    started: Instant,
    timeout: Duration,
}

impl<S: Service> SimHttp for Simulation<S> {
    fn http_with_retries(
        &mut self,
        requests: impl IntoIterator<Item = ClientRequest>,
    ) -> Vec<ClientResponse> {
        let deadline = self.now() + 10 * self.patience();
        let start = |sim: &mut Self, request: &ClientRequest| {
            let node = NodeId((sim.workload().next_u64() % u64::from(sim.nodes())) as u16);
            sim.start_http_at(node, 0, request.clone())
        };
        let started: Vec<_> = requests.into_iter().map(|request| (start(self, &request), request)).collect();
        let finish = |(mut pending, request)| loop {
            match self.wait_http(pending) {
                Ok(response) if !matches!(response.status, 503 | 504 | 507) => return response,
                failure => assert!(self.now() < deadline, "a request keeps failing: {failure:?}"),
            }
            self.run_for(REFUSAL_DELAY);
            pending = start(self, &request);
        };
        started.into_iter().map(finish).collect()
    }

    fn start_http_at(&mut self, node: NodeId, listener: usize, request: ClientRequest) -> PendingHttp {
        let mut config = ClientConfig::default();
        config.timeout = self.patience();
        let client = request.to_bytes().map(|bytes| {
            let client = if self.listener_requires_tls(node, listener)? {
                self.connect_tls(node, listener, TlsSession::default())
            } else {
                self.connect(node, listener)
            };
            self.send(client, bytes);
            Some(client)
        });
        let timeout = request.effective_timeout(&config);
        PendingHttp { client, decoder: request.decoder(&config), started: self.now(), timeout }
    }

    fn wait_http(&mut self, pending: PendingHttp) -> Result<ClientResponse, ClientError> {
        let PendingHttp { client, mut decoder, started, timeout } = pending;
        let Some(client) = client? else {
            self.run_for((started + REFUSAL_DELAY).since(self.now()));
            return Err(ClientErrorKind::Connect(DisconnectReason::Refused).into());
        };
        let mut unread = Vec::new();
        let outcome = loop {
            let has_news = |sim: &Self| !sim.received(client).is_empty() || sim.is_closed(client);
            if !self.run_within((started + timeout).since(self.now()), has_news) {
                break Err(ClientErrorKind::TimedOut(timeout).into());
            }
            unread.extend(self.take_received(client));
            let mut input = Input::lent(&unread, self.now(), None);
            match decoder.read(&mut input) {
                Ok(true) => break Ok(()),
                Ok(false) if self.is_closed(client) => {
                    break decoder.end(self.disconnected(client).unwrap_or(DisconnectReason::Closed));
                }
                Ok(false) => unread = input.bytes().to_vec(),
                Err(error) => break Err(error),
            }
        };
        match outcome {
            Ok(()) => self.finish(client),
            Err(_) => self.reset(client),
        }
        outcome.map(|()| decoder.response)
    }

    #[track_caller]
    fn mock_http<R: Into<MockResponse>>(
        &mut self,
        url: &str,
        mut respond: impl FnMut(&MockRequest) -> R + 'static,
    ) -> MockHttp {
        let parsed = ClientRequest::get(url);
        let Some(address) = parsed.address() else {
            panic!("{url:?} is not a valid http:// or https:// URL")
        };
        if let Some(name) = parsed.tls_name() {
            self.set_certificate(address.clone(), name);
        }
        let (mock, server) = mock::server(move |request| respond(request).into());
        self.unserve(address);
        self.serve_at(address.clone(), server);
        mock
    }
}
