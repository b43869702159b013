//! The builder that describes a web service. Every core creates its own instance of the service from this description.

use super::data::Preparation;
use super::error::HttpError;
use super::files::Files;
use super::handle::Core;
use super::next::Next;
use super::request::Request;
use super::response::Response;
use super::route_path;
use crate::executor::net::{TcpStream, listening_address};
use crate::executor::{BoxFuture, Name, Program, Setup};
use machine::{Address, Metrics, NodeId};
use reactor::{ExitError, RuntimeConfig};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use web::client::ClientConfig;
use web::{BodyRule, HttpConfig, HttpServer, Method, Route, Watched};

const DEFAULT_BODY_MAX: usize = 2 << 20;
const DEFAULT_UPLOAD_MAX: u64 = 1 << 30;

/// A function that creates the future of a handler or background task. Every core has its own copy, so that a request does not update a
/// reference count that is shared between cores.
pub(super) type Starter<A, T> = Box<dyn Fn(A) -> BoxFuture<T>>;
type StarterFactory<A, T> = Arc<dyn Fn() -> Starter<A, T> + Send + Sync>;

/// The result of a handler or a hook.
pub(super) type Answer = Result<Response, HttpError>;

/// The addresses, handlers and settings of a service. Each core keeps its own state of type `S`.
///
/// Pass it to [`Runtime::new`](crate::Runtime::new) and call [`serve`](crate::Runtime::serve) to run it. To test it, pass it to a
/// simulation as the configuration of an [`AppService`](super::AppService).
#[must_use = "pass the app to `Runtime::new`"]
pub struct App<S = ()> {
    pub(super) settings: Settings,
    pub(super) new_state: Arc<dyn Fn() -> S + Send + Sync>,
    /// The handlers, in the order of `settings.routes`.
    pub(super) handlers: Vec<StarterFactory<(Request, Core<S>), Answer>>,
    pub(super) hooks: Vec<StarterFactory<(Request, Core<S>, Next), Answer>>,
    pub(super) stream_handlers: Vec<StarterFactory<(TcpStream, Core<S>), ()>>,
    pub(super) background: Vec<(Placement, StarterFactory<Core<S>, Result<(), HttpError>>)>,
    pub(super) metrics: fn(&S, &mut Metrics),
}

#[derive(Clone)]
pub(super) struct Settings {
    pub(super) listeners: Vec<Listener>,
    pub(super) routes: Vec<Endpoint>,
    pub(super) server: HttpConfig,
    pub(super) client: ClientConfig,
    body_max: usize,
    upload_max: u64,
    has_kit: bool,
    trusted_origins: Vec<String>,
    pub(super) has_disk: bool,
    pub(super) executor: Setup,
    pub(super) main_tasks: usize,
    pub(super) preparation: Preparation,
    /// All nodes of the cluster. The list is empty unless the app is replicated.
    pub(super) nodes: Vec<NodeId>,
    /// The link addresses of `nodes`, unless the runtime's `ClusterConfig` has them.
    pub(super) node_addresses: Vec<Address>,
}

/// The requests that one handler receives.
#[derive(Clone, Copy)]
pub(super) struct Endpoint {
    pub(super) method: Method<'static>,
    pub(super) path: &'static str,
    pub(super) is_upload: bool,
}

#[derive(Clone)]
pub(super) struct Listener {
    pub(super) address: String,
    pub(super) is_tls: bool,
    pub(super) protocol: Protocol,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Http,
    /// The stream handler with this index serves each connection.
    Stream(usize),
}

/// The cores that run a background task.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Placement {
    FirstCore,
    EachCore,
}

impl App {
    /// Creates an app without routes or state.
    pub fn new() -> Self {
        Self::with_state(|| ())
    }
}

impl Default for App {
    fn default() -> Self {
        Self::new()
    }
}

/// Defines a shortcut for `App::route`.
macro_rules! shortcut {
    ($name:ident, $method:ident, $doc:literal) => {
        #[doc = $doc]
        #[track_caller]
        pub fn $name(
            self,
            path: &'static str,
            handler: impl AsyncFn(Request, Core<S>) -> Result<Response, HttpError> + Send + Sync + 'static,
        ) -> Self {
            self.route(Method::$method, path, handler)
        }
    };
}

impl<S: 'static> App<S> {
    /// Creates an app without routes. Each core calls `new_state` once, and has its own state.
    pub fn with_state(new_state: impl Fn() -> S + Send + Sync + 'static) -> Self {
        let mut server = HttpConfig { watched: Watched::Elsewhere, ..HttpConfig::default() };
        // Handle the requests of each connection one at a time, because a pipelined request must see the effects of the requests before it
        // (RFC 9112, section 9.3.2).
        server.limits.places_max = 1;
        let settings = Settings {
            listeners: Vec::new(),
            routes: Vec::new(),
            server,
            client: ClientConfig::default(),
            body_max: DEFAULT_BODY_MAX,
            upload_max: DEFAULT_UPLOAD_MAX,
            has_kit: true,
            trusted_origins: Vec::new(),
            has_disk: true,
            executor: Setup::default(),
            main_tasks: 0,
            preparation: Preparation::default(),
            nodes: Vec::new(),
            node_addresses: Vec::new(),
        };
        Self {
            settings,
            new_state: Arc::new(new_state),
            handlers: Vec::new(),
            hooks: Vec::new(),
            stream_handlers: Vec::new(),
            background: Vec::new(),
            metrics: |_, _| {},
        }
    }

    /// Adds an address to listen at, such as `0.0.0.0:8080`, `[::1]:8080`, `localhost:8080` or `unix:/run/app.sock`. The
    /// program fails to start if the address is invalid or in use.
    ///
    /// Call it again for more addresses, or separate IP addresses by commas. `0.0.0.0:80,[::]:80` serves IPv4 and IPv6, while `[::]:80`
    /// alone serves only IPv6. An address is skipped if a wildcard covers it. Port 0 gets the same port on different addresses, unless
    /// that port is in use on one of them.
    pub fn listen(mut self, address: impl ToString) -> Self {
        self.settings.listeners.extend(Listener::list(&address.to_string(), false, Protocol::Http));
        self
    }

    /// Like [`listen`](Self::listen), for HTTPS. `Runtime::tls` sets the certificate.
    pub fn listen_tls(mut self, address: impl ToString) -> Self {
        self.settings.listeners.extend(Listener::list(&address.to_string(), true, Protocol::Http));
        self
    }

    /// Adds a route. In the path, `{name}` matches one segment and a final `{name..}` matches the rest. If several
    /// routes match a request, the first one wins.
    ///
    /// # Panics
    /// Panics if the path is malformed, has more than four parameters, or can never match because an earlier route matches all of the same
    /// requests.
    #[track_caller]
    pub fn route(
        mut self,
        method: Method<'static>,
        path: &'static str,
        handler: impl AsyncFn(Request, Core<S>) -> Result<Response, HttpError> + Send + Sync + 'static,
    ) -> Self {
        if let Err(mistake) = route_path::check(path) {
            panic!("the route {path} is invalid: {mistake}");
        }
        for Endpoint { path: earlier, .. } in
            self.settings.routes.iter().filter(|other| other.method == method)
        {
            assert!(
                !route_path::hides(earlier, path),
                "the route {path} is unreachable after the route {earlier}"
            );
        }
        self.settings.routes.push(Endpoint { method, path, is_upload: false });
        self.handlers.push(factory(async move |(request, core)| handler(request, core).await));
        self
    }

    shortcut!(get, Get, "Adds a [route](Self::route) for GET and HEAD. Pages of other sites can request it.");
    shortcut!(post, Post, "Adds a [route](Self::route) for POST.");
    shortcut!(put, Put, "Adds a [route](Self::route) for PUT.");
    shortcut!(patch, Patch, "Adds a [route](Self::route) for PATCH.");
    shortcut!(delete, Delete, "Adds a [route](Self::route) for DELETE.");

    /// Adds a [route](Self::route) whose handler starts before the body has arrived, and reads it with [`Request::next_part`]. The server
    /// reads from the client only as fast as the handler takes the parts.
    #[track_caller]
    pub fn upload(
        self,
        method: Method<'static>,
        path: &'static str,
        handler: impl AsyncFn(Request, Core<S>) -> Result<Response, HttpError> + Send + Sync + 'static,
    ) -> Self {
        let mut app = self.route(method, path, handler);
        app.settings.routes.last_mut().expect("a route was just added").is_upload = true;
        app
    }

    /// Serves the files of a directory below a path such as `/static`, with `index.html`, ranges, conditional requests and precompressed
    /// copies. Hidden files, and symbolic links that lead outside the directory, get status 404.
    ///
    /// This adds a GET route for every path below the prefix, so add other routes with the same prefix first.
    ///
    /// # Panics
    /// Panics if the prefix has parameters, and in the same cases as [`route`](Self::route).
    #[track_caller]
    pub fn files(self, prefix: &'static str, directory: impl Into<PathBuf>) -> Self {
        let files = Files::new(prefix, directory.into());
        self.get(files.pattern(), async move |request, core| files.respond(&request, core).await)
    }

    /// Turns off the runtime's own style sheet, script and icon, such as `/kit.css`.
    pub fn without_kit(mut self) -> Self {
        self.settings.has_kit = false;
        self
    }

    /// Adds a domain name under which clients reach this service. A request for any other host name gets status 421, which prevents DNS
    /// rebinding attacks. IP addresses and `localhost` are always accepted.
    pub fn host_name(self, name: &str) -> Self {
        self.server(|config| config.host_names.push(name.into()))
    }

    /// Lets the pages of another origin, such as `http://localhost:5173`, use the app like its own pages. They may send cookies and any
    /// header, and read the headers of responses. A page must call `fetch(url, {credentials: "include"})`.
    ///
    /// Browsers send a [`Cookie`](super::Cookie) from another port or subdomain. For an unrelated domain, write a `Set-Cookie` header with
    /// `SameSite=None; Secure`.
    ///
    /// # Panics
    /// Panics unless `origin` names one origin as browsers send it. `*`, `null` and a trailing slash are refused.
    #[track_caller]
    pub fn trust_origin(mut self, origin: &str) -> Self {
        web::assert_origin(origin);
        self.settings.trusted_origins.push(origin.into());
        self
    }

    /// Sets the maximum size of a request body, in bytes. A request with a larger body gets status 413. The default is 2 MiB.
    pub fn body_max(mut self, bytes: usize) -> Self {
        self.settings.body_max = bytes;
        self
    }

    /// Like [`body_max`](Self::body_max), for [uploads](Self::upload). The default is 1 GiB.
    pub fn upload_max(mut self, bytes: u64) -> Self {
        self.settings.upload_max = bytes;
        self
    }

    /// Changes other settings of the HTTP server: static files, allowed origins, limits and the format of errors.
    pub fn server(mut self, change: impl FnOnce(&mut HttpConfig)) -> Self {
        change(&mut self.settings.server);
        self
    }

    /// Changes the settings of the HTTP client behind [`Core::fetch`].
    pub fn client(mut self, change: impl FnOnce(&mut ClientConfig)) -> Self {
        change(&mut self.settings.client);
        self
    }

    /// Sets a function that reports metrics from a core's state. [`Runtime::metrics`](crate::Runtime::metrics) serves these metrics, summed
    /// over all cores.
    pub fn metrics(self, metrics: fn(&S, &mut Metrics)) -> Self {
        Self { metrics, ..self }
    }
}

impl<S: 'static> Program for App<S> {
    fn setup(&mut self) -> &mut Setup {
        &mut self.settings.executor
    }

    fn starts_tasks(&self) -> bool {
        !self.settings.listeners.is_empty() || !self.background.is_empty()
    }

    fn prepare(
        RuntimeConfig { config: app, cluster, data, .. }: &mut RuntimeConfig<Self>,
    ) -> Result<(), ExitError> {
        if app.is_replicated() && (cluster.is_none() || data.is_none()) {
            return Err(ExitError::misuse("a replicated app needs `Runtime::replicate` and `Runtime::data`"));
        }
        app.settings.has_disk = data.is_some();
        app.settings.executor.process.iter().for_each(|process| process.add_mains(app.settings.main_tasks));
        Ok(())
    }
}

impl Endpoint {
    /// Returns a name such as `GET /users/{id}`.
    pub(super) fn name(&self) -> Name {
        Name::Shared(format!("{} {}", self.method.as_str(), self.path).into())
    }
}

impl<S> Clone for App<S> {
    fn clone(&self) -> Self {
        Self {
            settings: self.settings.clone(),
            new_state: self.new_state.clone(),
            handlers: self.handlers.clone(),
            hooks: self.hooks.clone(),
            stream_handlers: self.stream_handlers.clone(),
            background: self.background.clone(),
            metrics: self.metrics,
        }
    }
}

impl Settings {
    /// Creates a server that identifies each route by its index.
    pub(super) fn new_server(&self) -> HttpServer<usize> {
        let routes = self.routes.iter().enumerate().map(|(index, &Endpoint { method, path, is_upload })| {
            let rule =
                if is_upload { BodyRule::Parts(self.upload_max) } else { BodyRule::Whole(self.body_max) };
            let route = Route::new(method, path, index).body(rule);
            if method == Method::Get { route.read_only() } else { route }
        });
        let server = HttpServer::new(self.server.clone(), routes.collect::<Vec<_>>()).with_kit(self.has_kit);
        self.trusted_origins.iter().fold(server, |server, origin| server.trust_origin(origin))
    }
}

impl Listener {
    pub(super) fn list(text: &str, is_tls: bool, protocol: Protocol) -> Vec<Self> {
        let listener = |address: &str| Self { address: address.to_owned(), is_tls, protocol };
        // A path may contain commas.
        if text.starts_with("unix:") {
            vec![listener(text)]
        } else {
            text.split(',').map(str::trim).map(listener).collect()
        }
    }

    /// Returns whether this listener is a wildcard that also serves the specific address of `other`, in the same way.
    pub(super) fn covers(&self, other: &Self) -> bool {
        let [Ok(Address::Ip(own)), Ok(Address::Ip(at))] =
            [self, other].map(|each| listening_address(&each.address))
        else {
            return false;
        };
        let is_alike = self.is_tls == other.is_tls && self.protocol == other.protocol;
        let is_same_port = at.port() != 0 && own.port() == at.port();
        is_alike && is_same_port && own.ip().is_unspecified() && own != at && own.is_ipv4() == at.is_ipv4()
    }
}

pub(super) fn factory<A: 'static, T>(
    function: impl AsyncFn(A) -> T + Send + Sync + 'static,
) -> StarterFactory<A, T> {
    factory_with(function, |function, arguments| Box::pin(async move { (**function)(arguments).await }))
}

/// Like [`factory`], but `start` creates the task. That saves the memory of an adapter around `function`, because each nested future
/// keeps its own copy of the arguments.
pub(super) fn factory_with<F: Send + Sync + 'static, A, T>(
    function: F,
    start: impl Fn(Rc<Arc<F>>, A) -> BoxFuture<T> + Copy + Send + Sync + 'static,
) -> StarterFactory<A, T> {
    let shared = Arc::new(function);
    Arc::new(move || {
        let local = Rc::new(shared.clone());
        Box::new(move |arguments| start(local.clone(), arguments))
    })
}
