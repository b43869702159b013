//! The whole public API of `serve` in release 3780d8d: every path, with its fields, variants, traits and signatures.

use ::dht::auth::Users;
use ::dht::nodes::{Node, Rule};
use ::dht::{Announce, Durability, EvictionPolicy, Limits, MemoryShare, OutputLimits};
use clap::builder::TypedValueParser;
use clap::{Args, CommandFactory, FromArgMatches, Parser, ValueEnum};
use machine::{Address, NodeId};
use reactor::doctor::Finding;
use reactor::{ExitError, ListenAddresses, RuntimeConfig};
use serve::auth::{self, Credentials};
use serve::balancer::container_cleanup::{self, Sweep};
use serve::dht::limits::LimitOptions;
use serve::dht::static_nodes::This;
use serve::dht::{self, exchange};
use serve::doctor::{self, Certificates, Start};
use serve::faas::{self, worker::Python};
use serve::login_options::LoginOptions;
use serve::logs::{self, Format, Level};
use serve::options::{self, Common};
use serve::ports::{self, Guard, MainPort, Ports};
use serve::temporary::TemporaryFolder;
use serve::tls_options::{AcceptOptions, ClientAuth, DialOptions};
use serve::values::{self, Cores};
use serve::waves_security::{self, SecurityOptions, UnitOptions};
use serve::{balancer, http, scheduler};
use std::ffi::OsString;
use std::fmt::Debug;
use std::io::{self, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use tls::{DialConfig, TlsConfig, TlsVersions};
use waves::Security;
use web::Tokens;

type Exit<T> = Result<T, ExitError>;

/// Checks the types of functions, constants and variants.
macro_rules! items {
    ($($($item:ident)::+: $type:ty;)*) => { $(const _: $type = $($item)::+;)* };
}

/// Checks that each struct can be constructed from exactly these fields.
macro_rules! structs {
    ($($name:ident { $($field:ident: $type:ty),* $(,)? })*) => {
        $(const _: fn($name) -> $name = |old| $name { $($field: std::convert::identity::<$type>(old.$field)),* };)*
    };
}

/// Checks the public fields of structs that may have further fields.
macro_rules! fields {
    ($($name:path { $($field:ident: $type:ty),* $(,)? })*) => {
        $($(const _: fn($name) -> $type = |value| value.$field;)*)*
    };
}

/// Checks that the types implement the traits in brackets, and `Send` and `Sync`.
macro_rules! traits {
    ($([$($bound:tt)*] $($type:ty),+;)*) => {$(
        const _: () = {
            const fn check<T: Send + Sync + $($bound)*>() {}
            $(check::<$type>();)+
        };
    )*};
}

items! {
    auth::tokens: fn(Option<&Path>) -> Exit<Vec<Box<str>>>;
    auth::first_credentials: fn(&Path) -> Exit<Credentials>;
    container_cleanup::LABEL: &str;
    Sweep::run: fn(&Sweep) -> Exit<(usize, usize)>;
    Sweep::find_engine: fn(&Sweep) -> Exit<()>;
    balancer::main: fn() -> !;
    dht::check::run: fn(&dht::check::Options) -> Exit<()>;
    dht::client::run: fn(&dht::client::Options) -> Exit<()>;
    dht::client::start_in_server: fn(SocketAddr, Option<This>, Option<Credentials>);
    exchange::export::run: fn(&exchange::export::Options) -> Exit<()>;
    exchange::import::run: fn(&exchange::import::Options) -> Exit<()>;
    LimitOptions::limits: fn(&LimitOptions) -> Limits;
    LimitOptions::users: fn(&LimitOptions) -> Exit<Users>;
    dht::nodes_file::PLACEMENTS: &[(&str, &str, Rule)];
    dht::nodes_file::read: fn(&Path) -> Exit<Vec<Node>>;
    dht::nodes_file::own_id: fn(&[Node], SocketAddr) -> Exit<u16>;
    dht::static_nodes::Options::this: fn(&dht::static_nodes::Options, IpAddr, u16) -> Exit<Option<This>>;
    This::node: fn(&This) -> &Node;
    This::sharing: fn(&This) -> Vec<Node>;
    This::cores: fn(&This, Vec<usize>, Vec<usize>) -> Exit<Vec<usize>>;
    This::resp_port: fn(&This, Option<u16>) -> Exit<Option<u16>>;
    dht::main: fn() -> !;
    Start::on_all_cores: fn(usize) -> Start;
    doctor::show_with: fn(Start, Vec<Finding>) -> Exit<()>;
    doctor::before_start: fn(usize, usize) -> Exit<()>;
    faas::restrictions::finding: fn() -> Finding;
    faas::restrictions::finding_for: fn(Python) -> Finding;
    faas::serve::serve: fn(&faas::serve::Serve) -> Exit<()>;
    faas::serve::dispatch: fn(&faas::serve::Dispatcher) -> Exit<()>;
    faas::worker::work: fn(&faas::worker::Worker) -> Exit<()>;
    faas::CLIENTS: usize;
    LoginOptions::tokens: fn(&LoginOptions, &[Box<str>]) -> Exit<Tokens>;
    LoginOptions::arguments: fn(&LoginOptions) -> Vec<Box<str>>;
    logs::want: fn(Level, Format);
    logs::say: fn(Level, &str);
    logs::print: fn(&str);
    logs::announce: fn(&str);
    logs::ready: fn(&str);
    options::VERSION: &str;
    Common::cores: fn(&Common) -> Vec<usize>;
    Common::host_names: fn(&Common) -> Vec<Box<str>>;
    Common::refuse_strangers: fn(&Common, bool) -> Exit<()>;
    options::usual_data: fn(&str) -> Option<PathBuf>;
    options::own_program: fn() -> Exit<Box<str>>;
    options::placed: fn(&Path, ExitError) -> ExitError;
    Ports::new: fn(&Common) -> Ports;
    Ports::with: fn(&Common, ListenAddresses) -> Ports;
    Ports::of_child: fn() -> Ports;
    Ports::secure: fn(&mut Ports, &AcceptOptions, TlsConfig, Option<u16>) -> Exit<Option<u16>>;
    Ports::credentials: fn(&Ports) -> Option<Arc<tls::Credentials>>;
    Ports::requires_tls: fn(&Ports) -> bool;
    Ports::bind_tls: fn(&Ports, SocketAddr, Guard) -> Exit<Option<SocketAddr>>;
    Ports::check: fn(&Ports, &str, IpAddr, Guard) -> Exit<()>;
    Ports::bind: fn(&Ports, &str, &str, SocketAddr, Guard) -> Exit<SocketAddr>;
    Ports::bind_each: fn(&Ports, &str, IpAddr, u16, usize, Guard) -> Exit<Vec<SocketAddr>>;
    Ports::bind_lasting: fn(&Ports, &str, IpAddr, usize, Guard) -> Exit<Vec<SocketAddr>>;
    Ports::into_addresses: fn(Ports) -> ListenAddresses;
    ports::no_port: fn() -> ExitError;
    ports::tls_field: fn(Option<SocketAddr>) -> String;
    ports::listed: fn(&[SocketAddr]) -> String;
    scheduler::main: fn() -> !;
    TemporaryFolder::new: fn(&str, u32) -> Exit<TemporaryFolder>;
    TemporaryFolder::path: fn(&TemporaryFolder) -> &Path;
    AcceptOptions::has_tls: fn(&AcceptOptions) -> bool;
    AcceptOptions::config: fn(&AcceptOptions) -> Exit<TlsConfig>;
    AcceptOptions::arguments: fn(&AcceptOptions) -> Vec<String>;
    DialOptions::is_given: fn(&DialOptions) -> bool;
    DialOptions::config: fn(&DialOptions) -> Exit<DialConfig>;
    DialOptions::credentials: fn(&DialOptions) -> Exit<Arc<tls::Credentials>>;
    values::cores: fn(&str) -> Result<Cores, String>;
    values::bytes: fn(&str) -> Result<u64, String>;
    values::size: fn(&str) -> Result<usize, String>;
    values::span: fn(&str) -> Result<Duration, String>;
    values::host: fn(&str) -> Result<IpAddr, String>;
    values::address: fn(&str) -> Result<Address, String>;
    values::socket: fn(&str) -> Result<SocketAddr, String>;
    values::host_name: fn(&str) -> Result<Box<str>, String>;
    SecurityOptions::apply: fn(&SecurityOptions, &mut Ports, Option<u16>, &[Box<str>]) -> Exit<(u16, Security)>;
    SecurityOptions::prepare_units: fn(&SecurityOptions, &Ports, &mut Security) -> Exit<Option<TemporaryFolder>>;
    UnitOptions::apply: fn(&UnitOptions, &mut Ports, &[Box<str>]) -> Exit<Security>;
    waves_security::listen_privately: fn(&ListenAddresses, &Security, u16, SocketAddr) -> Exit<()>;
    http::escaped: fn(&str) -> String;
    ClientAuth::Yes: ClientAuth;
    ClientAuth::Optional: ClientAuth;
    ClientAuth::No: ClientAuth;
    Cores: fn(Vec<usize>) -> Cores;
    MainPort: fn(Option<u16>) -> MainPort;
}

structs! {
    Credentials { token: Box<str>, name: Option<Box<str>>, secret: Box<str> }
    Sweep { socket: PathBuf, network: String }
    LimitOptions {
        max_clients: u32, max_memory: u64, max_memory_policy: EvictionPolicy, max_memory_clients: MemoryShare,
        client_output_buffer_limit: OutputLimits, max_key: usize, max_value: usize, timeout: Duration,
        stall_threshold: Duration, durability: Option<Durability>, log_segment: u64, snapshot_after: u64,
        log_calls: Option<PathBuf>, auth_file: Option<PathBuf>, requirepass: Option<String>,
        cluster_announce: Announce, cluster_announce_ip: Option<IpAddr>,
    }
    This { id: NodeId, nodes: Vec<Node>, placement: Rule }
    Start { cores: usize, children: usize, connections: usize }
    Common {
        listen: IpAddr, insecure_open: bool, host_names: Vec<Box<str>>, cores: Option<Cores>,
        data: Option<PathBuf>, config: Option<PathBuf>, log_level: Level, log_format: Format,
        drain_timeout: Duration, tcp_keepalive: Duration, spin_us: u64,
    }
}

fields! {
    dht::static_nodes::Options { prompt: bool }
    LoginOptions { read_token_file: Option<PathBuf>, max_failed_logins: u32 }
    AcceptOptions {
        tls_cert: Vec<PathBuf>, tls_key: Vec<PathBuf>, tls_client_ca: Option<PathBuf>,
        tls_auth_clients: Option<ClientAuth>, tls_port: Option<u16>, tls_protocols: TlsVersions,
        max_tls_handshakes: u32, max_connections_per_address: u32,
    }
    DialOptions {
        tls_ca: Option<PathBuf>, tls_client_cert: Option<PathBuf>, tls_client_key: Option<PathBuf>,
        tls_server_name: Option<String>,
    }
}

traits! {
    [Clone + PartialEq + Eq + Debug] Credentials;
    [Clone + Debug] Sweep, This, Ports;
    [Args + Clone + Debug] dht::check::Options, dht::client::Options, exchange::export::Options,
        exchange::import::Options, LimitOptions, dht::static_nodes::Options, Certificates, LoginOptions, Common;
    [Clone + Copy + Debug + From<usize>] Start;
    [Args] faas::serve::Serve, faas::serve::Dispatcher, faas::worker::Worker, Python;
    [Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord + ValueEnum] Level;
    [Clone + Copy + Debug + Default + PartialEq + Eq + ValueEnum] Format;
    [Clone + Copy + Debug + PartialEq + Eq] Guard;
    [Clone + Copy + Debug + PartialEq + Eq + FromStr<Err = String>] MainPort;
    [Debug] TemporaryFolder;
    [Args + Clone + Debug + PartialEq] AcceptOptions;
    [Clone + Copy + Debug + PartialEq + Eq + ValueEnum] ClientAuth;
    [Args + Clone + Debug + Default + PartialEq] DialOptions;
    [Clone + Debug + Default + PartialEq + Eq] Cores;
    [Args + Debug] SecurityOptions, UnitOptions;
}

fn exhaustive_enums(level: Level, format: Format, guard: Guard) -> bool {
    let (Level::Error | Level::Warn | Level::Info | Level::Debug) = level;
    let (Format::Text | Format::Json) = format;
    let (Guard::Token(is_set) | Guard::Key(is_set)) = guard;
    is_set
}

fn generic_functions<
    C,
    F: CommandFactory,
    T: CommandFactory + FromArgMatches,
    I: Into<Start>,
    S: Read + Write,
>() {
    let _: fn(&Common, &'static str, C, ListenAddresses) -> RuntimeConfig<C> = Common::runtime::<C>;
    let _: fn(Certificates) -> Exit<Vec<Finding>> = Certificates::findings::<F>;
    let _: fn(I) -> Exit<()> = doctor::show;
    let _: fn() -> io::Result<[u8; 7]> = options::random::<7>;
    let _: [fn() -> Exit<T>; 2] = [options::parse::<T>, options::again::<T>];
    let _: fn(&[OsString]) -> Exit<T> = options::parse_words::<T>;
    let _: fn(S, &str, &str) -> io::Result<(u16, BufReader<S>)> = http::ask::<S>;
}

fn run<T: Parser>(act: impl FnOnce(T) -> Exit<()>) -> ! {
    options::run::<T>("name", act)
}

fn one_of<T: Clone + Send + Sync>(words: &'static [(&str, &str, T)]) -> impl TypedValueParser<Value = T> {
    values::one_of::<T>(words)
}
