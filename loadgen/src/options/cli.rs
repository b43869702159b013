//! The command line.

use super::append_args::AppendArgs;
use super::credential_args::CredentialArgs;
use super::fail_if::{self, FailIf};
use super::http_args::HttpArgs;
use super::key_choice::{self, KeyChoice};
use super::operation_mix::{self, OperationMix};
use super::redis_args::RedisArgs;
use super::tls_args::TlsArgs;
use super::units::{self, Rate};
use super::value_sizes::{self, ValueSizes};
use clap::{Args, Parser, Subcommand};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

/// A list given as the value of a single option. The alias hides the `Vec` from clap, which would otherwise expect the option to be
/// repeated for each element.
type List<T> = Vec<T>;

/// Measures a server's throughput and latency.
///
/// Exit status: 0 success, 1 the target cannot be reached, 2 usage error, 3 this machine cannot generate the load, 4 the
/// agent's port is in use, 6 a result is invalid, with --strict or in compare, 7 a scenario did not end as expected, 8 the
/// second result is slower, 9 saturate did not find the server's limit, 10 a history has an anomaly, 11 a --fail-if
/// condition is true or its run is invalid, 101 a bug.
#[derive(Parser, Debug)]
#[command(name = "loadgen", version = env!("RINGWISE_VERSION"), max_term_width = 100)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run one measurement.
    Run(Box<RunArgs>),
    /// Run a scenario file, and check that each run ends as the file expects.
    Scenario(ScenarioArgs),
    /// Find the highest rate that meets a latency objective. Takes TARGET --slo p99=1ms [--start RATE], and any option of `run` except
    /// --rate.
    Saturate(SeriesArgs),
    /// Run once for each combination of values. Takes TARGET, comma-separated lists for --rates, --connections or --pipeline, and any
    /// option of `run`.
    Sweep(SeriesArgs),
    /// Compare two results, and exit with status 8 if the second is slower. The comparison is more reliable if each result consists of
    /// several runs.
    Compare(CompareArgs),
    /// Generate load on behalf of a `loadgen run` that lists this agent in --agents. The agent serves one run at a time.
    Agent(AgentArgs),
    /// Send transactions that append to lists and read them, and keep sending while the Redis servers fail over. Report outages and lost
    /// writes, and exit with status 10 if the history is not strictly serializable.
    Append(Box<AppendArgs>),
    /// Check a recorded history, and exit with status 10 if it fails. A history from `run` must be linearizable, and a history from
    /// `append` must be strictly serializable.
    Check {
        /// A file written by --history.
        file: PathBuf,
    },
    /// Regenerate report.html from the files in a result directory.
    Report {
        /// A directory written by --out.
        folder: PathBuf,
    },
    /// Check whether this machine can generate load, and print what to change if it cannot.
    Doctor(DoctorArgs),
}

#[derive(Args, Clone, Debug)]
#[command(args_override_self = true)] // options typed after those of a scenario replace them
pub(crate) struct RunArgs {
    /// URL of the server, or several URLs of the same kind separated by commas.
    /// http://HOST:PORT/PATH is a web server; see the options under "HTTP".
    /// redis://USER:PASSWORD@HOST:PORT/DATABASE (or resp://...) is a Redis server. Only the host is required.
    /// https://... and rediss://... connect with TLS.
    /// resp-cluster://HOST:PORT is a Redis cluster. Each request goes to the node that owns its key.
    /// frame://HOST:PORT uses the framed text protocol of dht.
    /// jobs://HOST:PORT is a scheduler. Each request submits a job (`true`, or --body) and succeeds when it is acknowledged.
    /// faas://HOST:PORT/FUNCTION-ID is a function. Each request calls it, with --body as its arguments, and waits for the result.
    /// waves://HOST:PORT is a waves network. Each request starts an echo wave and waits for the resulting tree.
    #[arg(verbatim_doc_comment)]
    pub(crate) target: String,

    /// Number of open connections, across all cores.
    #[arg(short = 'c', long, default_value = "50", value_parser = units::count)]
    pub(crate) connections: u64,

    /// Maximum number of requests in flight on each connection.
    #[arg(short = 'P', long, default_value = "1", value_parser = units::count)]
    pub(crate) pipeline: u64,

    /// Requests per second (200k, 1.5M), sent on schedule regardless of the server's responses. Without this option,
    /// the run is a closed loop: each connection sends its next request when the previous one is answered.
    #[arg(short = 'r', long, value_parser = units::rate)]
    pub(crate) rate: Option<Rate>,

    /// How requests are spaced in time with --rate. Use poisson to model many independent users.
    #[arg(long, value_enum, default_value = "constant")]
    pub(crate) arrival: Arrival,

    /// New connections per second (1000/s). By default, connections are opened as fast as the server accepts them.
    #[arg(long, value_parser = units::rate)]
    pub(crate) ramp: Option<Rate>,

    /// How long to measure (30s, 2m) [default: 10s, or until --requests are sent]
    #[arg(short = 'd', long, value_parser = units::duration)]
    pub(crate) duration: Option<Duration>,

    /// How long to send requests before the measurement starts.
    #[arg(short = 'w', long, default_value = "0s", value_parser = units::duration)]
    pub(crate) warm_up: Duration,

    /// In a closed loop: how long each connection waits after a response before it sends the next request. The first requests of
    /// the connections are spread over this time.
    #[arg(long, default_value = "0s", value_parser = units::duration, conflicts_with = "rate")]
    pub(crate) think_time: Duration,

    /// Maximum number of measured requests (100k, 1M).
    #[arg(short = 'n', long, value_parser = units::count)]
    pub(crate) requests: Option<u64>,

    /// Number of keys.
    #[arg(short = 'k', long, default_value = "100k", value_parser = units::count)]
    pub(crate) keys: u64,

    /// Key distribution: uniform, zipfian or zipfian:THETA, hot-spot or hot-spot:KEYS%:OPERATIONS%, latest or latest:THETA, or sequential.
    /// A higher THETA means more skew. With hot-spot:20:80, 20% of the keys get 80% of the operations. With latest, reads favour recently
    /// written keys.
    #[arg(long, default_value = "uniform", value_parser = key_choice::parse)]
    pub(crate) key_choice: KeyChoice,

    /// Key size in bytes.
    #[arg(long, default_value = "16", value_name = "BYTES", value_parser = units::size)]
    pub(crate) key_size: usize,

    /// Value size in bytes: one size, a range (16-1024), or weighted sizes (32=90,4KiB=10). Values of 16 bytes or more
    /// contain their key and version, so that a reply to the wrong request is detected. KiB and kb are 1,024 bytes, but k and
    /// KB are 1,000.
    #[arg(short = 's', long, default_value = "32", value_name = "BYTES", value_parser = value_sizes::parse)]
    pub(crate) value_size: ValueSizes,

    /// Relative weights of the operations get, set and del.
    #[arg(short = 'm', long, default_value = "get=90,set=10", value_parser = operation_mix::parse)]
    pub(crate) mix: OperationMix,

    #[command(flatten)]
    pub(crate) redis: RedisArgs,

    #[command(flatten)]
    pub(crate) http: HttpArgs,

    #[command(flatten)]
    pub(crate) tls: TlsArgs,

    #[command(flatten)]
    pub(crate) credentials: CredentialArgs,

    /// Use a new connection for every request. The rate is then the number of connections, or TLS handshakes, per second.
    #[arg(long)]
    pub(crate) reconnect: bool,

    /// Random seed. The same seed gives the same operations. The report shows the seed [default: random]
    #[arg(long)]
    pub(crate) seed: Option<u64>,

    /// CPUs to run on, as the kernel numbers them (1 or 0,2-5), with one pinned worker each [default: all allowed CPUs,
    /// or half of them if the target is a web server on this machine]
    #[arg(long, value_parser = units::cores)]
    pub(crate) cores: Option<List<usize>>,

    /// How long an idle worker spins before it sleeps. Waking takes about 20 µs, which delays the reading of a response [default: 1ms if
    /// --cores gives this program dedicated CPUs, otherwise 0s]
    #[arg(long, value_parser = units::duration)]
    pub(crate) spin: Option<Duration>,

    /// The server's request counter, to compare with loadgen's own count: http://HOST:PORT/metrics#NAME. RESP servers
    /// are queried with INFO.
    #[arg(long)]
    pub(crate) metric: Option<String>,

    /// Request timeout. A request that waits longer counts as an error, and its connection or HTTP/2 stream is closed.
    #[arg(long, default_value = "5s", value_parser = units::duration)]
    pub(crate) timeout: Duration,

    /// Source addresses to connect from (127.0.0.2-127.0.0.9). Each address provides about 28,000 ports per target.
    #[arg(long, value_parser = units::ip_addresses)]
    pub(crate) source: Option<List<IpAddr>>,

    /// Do not write every key before the run. Reads of missing keys then do not count as errors.
    #[arg(long)]
    pub(crate) no_preload: bool,

    /// Write report.html, run.json, *.hgrm, timeline.csv, errors.csv and reproduce.sh to this directory.
    #[arg(short = 'o', long)]
    pub(crate) out: Option<PathBuf>,

    /// Run on these agents (comma-separated HOST:PORT addresses of `loadgen agent`). Connections, rate and keys are
    /// divided among all their cores, and the results are merged.
    #[arg(long, value_delimiter = ',')]
    pub(crate) agents: Vec<String>,

    /// File with the key shared with the agents.
    #[arg(long)]
    pub(crate) key_file: Option<PathBuf>,

    /// Do not check the values that are read.
    #[arg(long)]
    pub(crate) no_check: bool,

    /// Disable kernel receive timestamps. The report then cannot show how long responses waited in the kernel before loadgen read them (the
    /// read delay).
    #[arg(long)]
    pub(crate) no_rx_timestamps: bool,

    /// Record every read and write, with its start and end times, in this file for `loadgen check`.
    #[arg(long)]
    pub(crate) history: Option<PathBuf>,

    /// Events during the run, such as a killed node. The value is a file or a UDP address. A file is read after the
    /// run, and each of its lines has a time (seconds since the start of the run, or Unix time), a comma and a
    /// description (12.5,node 2 killed). A UDP address receives descriptions during the run (127.0.0.1:9999; in bash
    /// `echo node 2 killed >/dev/udp/127.0.0.1/9999`). Events are marked on the timeline with their recovery time, and
    /// every key is read after the run to count lost acknowledged writes.
    #[arg(long, value_parser = event_source)]
    pub(crate) events: Option<EventSource>,

    /// Exit with status 6 when the result is invalid.
    #[arg(long)]
    pub(crate) strict: bool,

    /// Exit with status 11 if this condition is true: 'p99>20ms', 'mean>5ms', 'max>1s', 'errors>0.1%', 'errors>10',
    /// 'rate<1000', 'requests<100'. Times are response times. An invalid run always fails. Can be given several times.
    #[arg(long, value_parser = fail_if::parse)]
    pub(crate) fail_if: Vec<FailIf>,

    /// Print the result as JSON, the same as run.json, instead of the table. `loadgen sweep` prints a summary of each run, the same as
    /// sweep.json.
    #[arg(long)]
    pub(crate) json: bool,

    /// The commit under test, to be shown in the report.
    #[arg(long, env = "RINGWISE_GIT_COMMIT", default_value = "unknown")]
    pub(crate) git_commit: String,

    /// The arguments of `loadgen run` as they were typed.
    #[arg(skip)]
    pub(crate) arguments: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Arrival {
    /// Evenly.
    #[default]
    Constant,
    /// At random, independently of each other.
    Poisson,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EventSource {
    /// A file that is read after the run.
    File(PathBuf),
    /// An address that receives datagrams during the run.
    Udp(SocketAddr),
}

fn event_source(text: &str) -> Result<EventSource, String> {
    Ok(text.parse().map_or_else(|_| EventSource::File(text.into()), EventSource::Udp))
}

#[derive(Args, Debug)]
pub(crate) struct ScenarioArgs {
    /// The scenario file. See loadgen/scenarios for examples.
    pub(crate) file: PathBuf,

    /// The server to use instead of the file's target.
    #[arg(short = 't', long)]
    pub(crate) target: Option<String>,

    /// Write the results of each run to its own subdirectory of this directory.
    #[arg(short = 'o', long)]
    pub(crate) out: Option<PathBuf>,

    /// Only print the command lines.
    #[arg(long)]
    pub(crate) show: bool,

    /// Options of `loadgen run` that are added to those of the file.
    #[arg(last = true)]
    pub(crate) options: Vec<String>,
}

#[derive(Args, Debug)]
pub(crate) struct SeriesArgs {
    /// The target and options; see `loadgen run --help`.
    #[arg(required = true, num_args = 1.., trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) arguments: Vec<String>,
}

#[derive(Args, Debug)]
pub(crate) struct CompareArgs {
    /// A directory written by --out. For several runs, give their parent directory, or separate their directories with commas.
    pub(crate) a: PathBuf,

    /// The results to compare with A, in the same form.
    pub(crate) b: PathBuf,

    /// Compare even if the environments differ (processor, kernel, limits and so on).
    #[arg(long)]
    pub(crate) allow_env_diff: bool,

    /// Exit with status 8 only if B is at least this many percent slower.
    #[arg(long, default_value = "0")]
    pub(crate) at_least: f64,

    /// Random seed for the bootstrap resampling that estimates the confidence intervals.
    #[arg(long, default_value = "1")]
    pub(crate) seed: u64,
}

#[derive(Args, Debug)]
pub(crate) struct AgentArgs {
    /// Address or host name, and port, to listen on for runs.
    #[arg(long, default_value = "127.0.0.1:7300", value_parser = units::socket_address)]
    pub(crate) listen: SocketAddr,

    /// File with a key of at least 16 bytes. `loadgen run` must be given the same key.
    #[arg(long)]
    pub(crate) key_file: Option<PathBuf>,

    /// Accept runs without a key from anyone who can reach the address.
    #[arg(long)]
    pub(crate) insecure_open: bool,

    /// CPUs to run on, as the kernel numbers them (1 or 0,2-5) [default: all allowed CPUs]
    #[arg(long, value_parser = units::cores)]
    pub(crate) cores: Option<List<usize>>,

    #[command(flatten)]
    pub(crate) credentials: CredentialArgs,

    /// Serve a single run on the connection that is passed as standard input.
    #[arg(long, hide = true)]
    pub(crate) inherited: bool,
}

#[derive(Args, Debug)]
pub(crate) struct DoctorArgs {
    /// Number of connections that the machine must support.
    #[arg(short = 'c', long, default_value = "10k", value_parser = units::count)]
    pub(crate) connections: u64,

    /// Addresses to connect from.
    #[arg(long, value_parser = units::ip_addresses)]
    pub(crate) source: Option<List<IpAddr>>,

    /// Number of server addresses to connect to. It is used to check that there are enough source ports.
    #[arg(long, default_value = "1", value_parser = units::count)]
    pub(crate) targets: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn run(line: &str) -> RunArgs {
        match Cli::try_parse_from(line.split_whitespace()).unwrap().command {
            Command::Run(run) => *run,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn options_are_parsed_with_their_units() {
        let run =
            run("loadgen run resp://h:1 -c 10k --rate 200k --ramp 1000/s --duration 30s --warm-up 500ms \
             --mix get=1,del=2 --cores 1,3-4 --source 127.0.0.2-127.0.0.9 --timeout 1ms --no-preload");
        assert_eq!(run.connections, 10_000);
        assert_eq!(run.rate, Some(Rate { milli: 200_000_000 }));
        assert_eq!(run.ramp, Some(Rate { milli: 1_000_000 }));
        assert_eq!(run.duration, Some(Duration::from_secs(30)));
        assert_eq!(run.warm_up, Duration::from_millis(500));
        assert_eq!(run.mix, OperationMix { get: 1, set: 0, del: 2 });
        assert_eq!(run.cores, Some(vec![1, 3, 4]));
        assert_eq!(run.source.map(|all| all.len()), Some(8));
        assert_eq!(run.timeout, Duration::from_millis(1));
        assert!(run.no_preload && !run.strict);
    }

    #[test]
    fn events_come_from_a_file_or_an_address() {
        let address = "127.0.0.1:9999";
        assert_eq!(event_source(address), Ok(EventSource::Udp(address.parse().unwrap())));
        assert_eq!(event_source("events.txt"), Ok(EventSource::File("events.txt".into())));
    }

    #[test]
    fn parse_errors_show_an_example_of_valid_input() {
        let refused = |line: &str| Cli::try_parse_from(line.split_whitespace()).unwrap_err().to_string();
        assert!(refused("loadgen run resp://h:1 --rate fast").contains("write 200k"));
        assert!(refused("loadgen run resp://h:1 --duration 30").contains("write 30s"));
        assert!(refused("loadgen run").contains("<TARGET>"));
    }
}
