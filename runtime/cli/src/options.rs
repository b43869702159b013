//! The options that all programs share, and their sources. From highest to lowest precedence, the sources are the command line,
//! the environment, the configuration file and the defaults.
//!
//! A configuration file can set every option, with the same syntax and validation as the command line. To guarantee
//! this, the file's values are installed as the defaults of the clap arguments before the command line is parsed. An
//! unknown key is an error.

mod config_file;
pub mod config_text;
pub mod environment;
pub mod ip_list;
mod nginx_directives;
mod redis_conf;
pub mod sections;
mod service_links;
pub mod values;

pub use config_file::suggestion;
pub use manual::{Help, Page, sizes};
pub use redis_conf::is_redis_server;

use crate::process::logs;
use crate::security::tls_options;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, CommandFactory, FromArgMatches, Parser};
use config_file::{with_defaults, with_file};
use ip_list::IpList;
use reactor::{ExitError, ListenAddresses, RuntimeConfig, fatal};
use redis_conf::CommandLine;
use std::any::TypeId;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use values::Cores;

/// The default of `--drain-timeout`, unless a program has its own.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The options that all servers accept.
#[derive(Args, Clone, Debug)]
pub struct Common {
    /// Addresses or host names to listen on, such as 0.0.0.0,:: for all of IPv4 and IPv6. An address that other machines can reach
    /// requires --auth-file or --insecure-open. Repeatable
    #[arg(long, env = "RINGWISE_LISTEN", default_value = "127.0.0.1", value_delimiter = ',', value_name = "HOST",
          value_parser = values::host)]
    listen: Vec<IpAddr>,
    /// Allow listening on an address that other machines can reach, even without --auth-file
    #[arg(long, env = "RINGWISE_INSECURE_OPEN")]
    pub insecure_open: bool,
    /// Additional host name to accept in HTTP requests for the program's own pages and API. By default, only localhost, IP
    /// addresses and the machine's host name are accepted. Repeatable
    #[arg(long = "host-name", env = "RINGWISE_HOST_NAME", value_delimiter = ',', value_name = "NAME", value_parser = values::host_name)]
    pub host_names: Vec<Box<str>>,
    /// CPUs to run on, as the kernel numbers them, such as 0,2-5. This is not a count: 8 is one CPU, and 0-7 are eight
    /// [default: all allowed CPUs, or as many as the limits on CPU time, memory and open files allow]
    #[arg(long, env = "RINGWISE_CORES", value_parser = values::cores)]
    pub cores: Option<Cores>,
    /// Directory for persistent data
    #[arg(long, env = "RINGWISE_DATA", value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Configuration file. It can set any option; the key is the option's name without the leading dashes, as in log-level = "warn"
    #[arg(long, env = "RINGWISE_CONFIG", value_name = "FILE.toml")]
    pub config: Option<PathBuf>,
    /// Verbosity of the log on standard error
    #[arg(long, env = "RINGWISE_LOG_LEVEL", default_value = "info")]
    pub log_level: logs::Level,
    /// Format of the log on standard error
    #[arg(long, env = "RINGWISE_LOG_FORMAT", default_value = "text")]
    pub log_format: logs::Format,
    /// How long requests in flight may take to finish after SIGTERM. After this time the program exits, even if clients have
    /// not read their responses [default: 10s]
    #[arg(long, env = "RINGWISE_DRAIN_TIMEOUT", value_parser = values::span)]
    pub drain_timeout: Option<Duration>,
    /// Start sending TCP keep-alive probes when a client's connection has been idle for this long. A client that answers none
    /// of the probes is disconnected when it has been idle for twice this time. 0 disables probes
    #[arg(long, env = "RINGWISE_TCP_KEEPALIVE", default_value = "300s", value_parser = values::span)]
    pub tcp_keepalive: Duration,
    /// Time that an idle core polls for work before it sleeps, in microseconds
    #[arg(long, env = "RINGWISE_SPIN_US", default_value_t = 0)]
    pub spin_us: u64,
}

impl Common {
    /// Returns all addresses of `--listen`.
    #[must_use]
    pub fn addresses(&self) -> IpList {
        IpList::new(self.listen.iter().copied())
    }

    /// Returns the [main address](IpList::main) of `--listen`.
    #[must_use]
    pub fn main_address(&self) -> IpAddr {
        self.addresses().main()
    }

    /// Replaces the addresses of `--listen`.
    pub fn set_addresses(&mut self, addresses: impl IntoIterator<Item = IpAddr>) {
        self.listen = addresses.into_iter().collect();
    }

    /// Returns the value of `--drain-timeout`, or the default that programs share.
    #[must_use]
    pub fn shutdown_timeout(&self) -> Duration {
        self.drain_timeout.unwrap_or(DRAIN_TIMEOUT)
    }

    /// Returns the value of `--cores`. An empty list stands for [`reactor::default_cores`].
    #[must_use]
    pub fn cores(&self) -> Vec<usize> {
        self.cores.clone().unwrap_or_default().0
    }

    /// Returns the host names that HTTP pages accept: the values of `--host-name` and the machine's host name.
    #[must_use]
    pub fn host_names(&self) -> Vec<Box<str>> {
        let own = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let own = Some(own.trim()).filter(|name| !name.is_empty()).map(Into::into);
        self.host_names.iter().cloned().chain(own).collect()
    }

    /// Returns a runtime configuration with these options, for a service whose ports are reserved in `listen`. Logs a warning if
    /// `--cores` looks like a count.
    #[must_use]
    pub fn runtime<C>(&self, name: &'static str, config: C, listen: ListenAddresses) -> RuntimeConfig<C> {
        let mut runtime = RuntimeConfig::new(name, config);
        runtime.listen = listen;
        runtime.cores = self.cores();
        runtime.shutdown_timeout = self.shutdown_timeout();
        runtime.limits.keepalive = self.tcp_keepalive;
        runtime.spin = Duration::from_micros(self.spin_us);
        runtime.work.lowers_priority = false;
        runtime.warn = |sentence| logs::say(logs::Level::Warn, sentence);
        runtime.warn_of_single_core();
        runtime
    }
}

/// Returns a program's default data directory, following the XDG Base Directory Specification.
#[must_use]
pub fn usual_data(name: &str) -> Option<PathBuf> {
    let home = || Some(PathBuf::from(std::env::var_os("HOME")?).join(".local/state"));
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).or_else(home)?;
    Some(state.join("ringwise").join(name))
}

/// Placeholders for values in the help text. An option whose name ends with one of these words uses that word as its
/// placeholder.
const VALUE_NAMES: &[&str] = &["FORMAT", "KIB", "LEVEL", "MIB", "NETWORK", "PORT", "STATUS"];

/// Shortens the placeholder for an option's value in the help text. By default, clap uses the option's whole name as the placeholder,
/// as in `--log-level <LOG_LEVEL>`.
fn with_short_value_name(arg: Arg) -> Arg {
    let whole = arg.get_id().as_str().to_uppercase();
    let is_whole = arg.get_value_names().is_some_and(|names| names == [whole.as_str()]);
    let is_time = arg.get_value_parser().type_id() == TypeId::of::<Duration>();
    let name = if is_time { Some(&"TIME") } else { VALUE_NAMES.iter().find(|name| whole.ends_with(*name)) };
    match name {
        Some(name) if is_whole => arg.value_name(*name),
        _ => arg,
    }
}

/// Returns the path of this executable, for starting it with another subcommand.
///
/// # Errors
/// Fails with exit status 3 if the path cannot be determined.
pub fn own_program() -> Result<Box<str>, ExitError> {
    let path = std::env::current_exe().map_err(|error| {
        ExitError::machine(format!("cannot find this program to start it again: {error}"))
    })?;
    Ok(path.to_string_lossy().into())
}

/// Returns cryptographically secure random bytes.
pub fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    File::open("/dev/urandom").and_then(|mut source| source.read_exact(&mut bytes)).map(|()| bytes)
}

/// Runs a program: parses the command line, calls `act`, and exits with its status.
pub fn run<T: Parser>(name: &'static str, act: impl FnOnce(T) -> Result<(), ExitError>) -> ! {
    run_servers(name, &Help::default(), |_| false, act)
}

/// Like [`run`], with a layout for the help. SIGHUP does not end the commands for which `is_server` returns true, even during
/// their start-up.
pub fn run_servers<T: Parser>(
    name: &'static str,
    help: &Help,
    is_server: fn(&T) -> bool,
    act: impl FnOnce(T) -> Result<(), ExitError>,
) -> ! {
    run_edited(name, help, |_, _| {}, is_server, act)
}

/// Like [`run_servers`], but lets `edit` change the command line before it is parsed.
pub fn run_edited<T: Parser>(
    name: &'static str,
    help: &Help,
    edit: fn(&Command, &mut Vec<OsString>),
    is_server: fn(&T) -> bool,
    act: impl FnOnce(T) -> Result<(), ExitError>,
) -> ! {
    fatal::install(name);
    reactor::fork_if_init().unwrap_or_else(|why| fatal::exit(why));
    let was_hangup_blocked = reactor::set_hangup_blocked(true);
    wire::advice::name_options();
    let command = command::<T>();
    let mut words = std::env::args_os().collect();
    edit(&command, &mut words);
    let answer = manual::answer(&command, help);
    drop(command);
    let result = match answer {
        Some(written) => written.map_err(|error| ExitError::misuse(format!("manual: {error}"))),
        None => parse_or_exit::<T>(&words, help).and_then(|args| {
            reactor::set_hangup_blocked(was_hangup_blocked || is_server(&args));
            act(args).map_err(with_line::<T>)
        }),
    };
    match result {
        Ok(()) => std::process::exit(0),
        Err(why) if environment::PROGRAMS.contains(&name) => {
            fatal::exit(ExitError { sentence: environment::explain(&why.sentence), ..why })
        }
        Err(why) => fatal::exit(why),
    }
}

/// Parses the command line, with defaults from the configuration file given by `--config` or `RINGWISE_CONFIG`. For `--help`,
/// `--version` and usage errors, clap prints its message and exits the process (with status 2 for an error).
pub fn parse<T: CommandFactory + FromArgMatches>() -> Result<T, ExitError> {
    let args: Vec<OsString> = std::env::args_os().collect();
    parse_or_exit(&args, &Help::default())
}

fn parse_or_exit<T: CommandFactory + FromArgMatches>(args: &[OsString], help: &Help) -> Result<T, ExitError> {
    match read::<T>(args, help)? {
        Ok(parsed) => Ok(parsed),
        Err(error) => error.exit(),
    }
}

/// Parses the command line again, with the current contents of the configuration file.
pub fn again<T: CommandFactory + FromArgMatches>() -> Result<T, ExitError> {
    let args: Vec<OsString> = std::env::args_os().collect();
    parse_words(&args)
}

/// Parses the given arguments, of which the first is the program's name.
///
/// # Errors
/// Fails with exit status 2, with a one-line message, if the arguments or the configuration file are invalid.
pub fn parse_words<T: CommandFactory + FromArgMatches>(args: &[OsString]) -> Result<T, ExitError> {
    read::<T>(args, &Help::default())?.map_err(|error| ExitError::misuse(config_file::one_line(&error)))
}

/// Returns the options that a configuration file sets. The file is tried with each subcommand that has a `--config` option, and the
/// first subcommand for which the file is valid is used.
pub(crate) fn values_in_file<T: CommandFactory>(file: &Path) -> Result<ArgMatches, ExitError> {
    let command = command::<T>();
    let read = |sub: &Command| {
        let (filled, _) =
            with_file(command.clone(), sub.get_name(), Some(file), &mut CommandLine::default())?;
        let mut matches = filled.ignore_errors(true).get_matches_from([command.get_name(), sub.get_name()]);
        Ok(matches.remove_subcommand().unwrap_or_default().1)
    };
    let configurable =
        command.get_subcommands().filter(|sub| sub.get_arguments().any(|arg| arg.get_id() == "config"));
    configurable.map(read).min_by_key(Result::is_err).unwrap_or_else(|| Ok(ArgMatches::default()))
}

/// Prefixes an error with the configuration file's name. If the file sets the offending option, the prefix includes the line
/// number. An error that already names a line, perhaps of an included file, is not changed.
#[must_use]
pub fn placed(file: &Path, refused: ExitError) -> ExitError {
    let name = file.display().to_string();
    if refused.sentence.starts_with(&name) || config_file::is_located(&refused.sentence) {
        return refused;
    }
    let line = config_file::line_of_error(file, &refused.sentence, |option| vec![option]);
    ExitError { sentence: config_file::located(file, line, &refused.sentence), ..refused }
}

/// If `error` concerns an option whose value came from the configuration file, adds the file name and line number to its
/// message.
fn with_line<T: CommandFactory>(error: ExitError) -> ExitError {
    if error.status != fatal::STATUS_MISUSE || config_file::is_located(&error.sentence) {
        return error;
    }
    let command = command::<T>();
    let matches = command.clone().ignore_errors(true).try_get_matches().ok();
    let line = matches.as_ref().and_then(ArgMatches::subcommand).and_then(|(name, matches)| {
        let file = matches.try_get_one::<PathBuf>("config").ok()??;
        let options = command.find_subcommand(name)?;
        let is_from_file =
            |arg: &&Arg| matches.value_source(arg.get_id().as_str()) <= Some(ValueSource::DefaultValue);
        let line = config_file::line_of_error(file, &error.sentence, |option| {
            let arg = options.get_arguments().find(|arg| config_file::has_name(arg, option));
            arg.filter(is_from_file).into_iter().flat_map(config_file::names).collect()
        });
        Some((file, line?))
    });
    match line {
        Some((file, line)) => {
            ExitError { sentence: config_file::located(file, Some(line), &error.sentence), ..error }
        }
        None => error,
    }
}

fn read<T: CommandFactory + FromArgMatches>(
    args: &[OsString],
    help: &Help,
) -> Result<Result<T, clap::Error>, ExitError> {
    let (mut command, mut ignored_warning) = (command::<T>(), None);
    let mut line = CommandLine::new(&command, args).map_err(ExitError::misuse)?;
    if let Some((name, file)) = subcommand::<T>(&line.words) {
        if file.is_some() || !line.is_plain() {
            (command, ignored_warning) = with_file(command, &name, file.as_deref(), &mut line)?;
        }
        command = with_alias_variables(command, &name);
    }
    let read = command.clone().try_get_matches_from(&line.words);
    let read = read.map_err(|error| help.improve(error, &command, &line.words));
    if line.reads_stdin
        && let Ok(Some((_, matches))) = read.as_ref().map(ArgMatches::subcommand)
        && matches.contains_id("key_file")
    {
        return Err(ExitError::misuse(
            "a replicated node reads its configuration again when it restarts itself: use a file instead of standard input".to_owned(),
        ));
    }
    if let (Some(sentence), Ok(matches)) = (ignored_warning, &read) {
        configure_logs(matches);
        logs::say(logs::Level::Warn, &sentence);
    }
    Ok(read.and_then(|matches| T::from_arg_matches(&matches)).map_err(|error| error.format(&mut command)))
}

fn command<T: CommandFactory>() -> Command {
    let command = T::command().mut_subcommands(|sub| sub.mut_args(with_short_value_name));
    let command = tls_options::with_client_aliases(service_links::ignored_in(command));
    if redis_conf::is_for(&command) { redis_conf::with_aliases(command) } else { command }
}

/// Applies the log options early, so that the first warning already has the requested format.
fn configure_logs(matches: &ArgMatches) {
    let Some((_, matches)) = matches.subcommand() else { return };
    let (level, format) = (matches.try_get_one("log_level"), matches.try_get_one("log_format"));
    if let (Ok(Some(level)), Ok(Some(format))) = (level, format) {
        logs::want(*level, *format);
    }
}

/// Returns the subcommand and its configuration file, if any. Errors in the arguments are ignored here, because the full parse
/// reports them later.
fn subcommand<T: CommandFactory>(args: &[OsString]) -> Option<(String, Option<PathBuf>)> {
    let matches = command::<T>().ignore_errors(true).try_get_matches_from(args).ok()?;
    let (name, matches) = matches.subcommand()?;
    Some((name.to_owned(), matches.try_get_one::<PathBuf>("config").ok().flatten().cloned()))
}

/// Supports the environment variables of aliases, such as `RINGWISE_MAXMEMORY` for Redis's name of an option. If such a variable is
/// set, its value becomes the option's default.
fn with_alias_variables(command: Command, name: &str) -> Command {
    let Some(sub) = command.find_subcommand(name) else { return command };
    let mut found = Vec::new();
    for arg in sub.get_arguments() {
        // Skip the aliases of the `--tls-client-*` options. The variables that match those aliases, such as `RINGWISE_TLS_CERT`,
        // configure the server's certificate and not the client's.
        for alias in arg
            .get_all_aliases()
            .filter(|_| !arg.get_id().as_str().starts_with("tls_client_"))
            .unwrap_or_default()
        {
            let variable = format!("RINGWISE_{}", alias.replace('-', "_").to_uppercase());
            if let Some(value) = std::env::var(&variable).ok().filter(|_| !service_links::is_link(&variable))
            {
                found.push((arg.get_id().clone(), value));
            }
        }
    }
    found.into_iter().fold(command, |command, (id, value)| with_defaults(command, name, id, vec![value]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Subcommand;

    #[derive(Parser)]
    #[command(name = "dht")]
    struct Cli {
        #[command(subcommand)]
        what: Action,
    }

    #[derive(Subcommand)]
    enum Action {
        Serve {
            #[command(flatten)]
            common: Common,
            #[arg(long, alias = "old-port", default_value_t = 1)]
            port: u16,
            #[arg(long, default_value = "yes")]
            cluster_enabled: String,
        },
        Work {
            #[command(flatten)]
            common: Common,
        },
        Lists {
            #[arg(long)]
            config: Option<PathBuf>,
            #[arg(long, value_delimiter = ':')]
            colons: Vec<String>,
            #[arg(long, value_delimiter = ',', default_value = "usual")]
            commas: Vec<String>,
            #[arg(long, required = true)]
            whole: Vec<String>,
        },
        Doctor,
    }

    fn parsed(words: &str) -> Result<String, String> {
        let args: Vec<OsString> = words.split(' ').map(OsString::from).collect();
        match read::<Cli>(&args, &Help::default()) {
            Ok(Ok(Cli { what: Action::Serve { common, port, .. } })) => Ok(format!(
                "{port} {} {:?} {:?}",
                common.main_address(),
                common.cores(),
                common.shutdown_timeout()
            )),
            Ok(Ok(Cli { what: Action::Work { common } })) => Ok(format!("work at {}", common.main_address())),
            Ok(Ok(Cli { what: Action::Lists { colons, commas, whole, .. } })) => {
                Ok([colons, commas, whole].map(|list| list.join(" ")).join("|"))
            }
            Ok(Ok(Cli { what: Action::Doctor })) => Ok("doctor".into()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(fatal) => Err(fatal.sentence),
        }
    }

    fn file(name: &str, text: &str) -> String {
        let path = std::env::temp_dir().join(format!("ringwise-options-{}-{name}.toml", std::process::id()));
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    #[test]
    fn command_line_overrides_file_and_file_overrides_default() {
        let path =
            file("good", "port = 7\ncores = [0, \"2-3\"]\ndrain-timeout = \"3s\"\ninsecure-open = true\n");
        assert_eq!(parsed("x serve"), Ok("1 127.0.0.1 [] 10s".into()));
        assert_eq!(parsed(&format!("x serve --config {path}")), Ok("7 127.0.0.1 [0, 2, 3] 3s".into()));
        assert_eq!(
            parsed(&format!("x serve --port 9 --config {path}")),
            Ok("9 127.0.0.1 [0, 2, 3] 3s".into())
        );
        assert_eq!(parsed("x doctor"), Ok("doctor".into()));
    }

    #[test]
    fn an_array_is_equivalent_to_repeating_the_option() {
        let lists =
            |text: &str, args: &str| parsed(&format!("x lists --config {}{args}", file("lists", text)));
        let arrays = "colons = ['/a', '/b,c']\ncommas = ['a', 1]\nwhole = ['a,b', 'c:d']";
        assert_eq!(lists(arrays, ""), Ok("/a /b,c|a 1|a,b c:d".into()));
        assert_eq!(lists(arrays, " --colons /z"), Ok("/z|a 1|a,b c:d".into()));
        assert_eq!(lists("colons = '/a:/b'\ncommas = 'a,b'\nwhole = 'a,b'", ""), Ok("/a /b|a b|a,b".into()));
        assert_eq!(lists("colons = []\ncommas = []\nwhole = ['a']", ""), Ok("||a".into()));
        assert!(lists("whole = []", "").unwrap_err().contains("required"));
    }

    #[test]
    fn aliases_work_on_the_command_line_and_in_the_file() {
        let path = file("earlier", "old-port = 7\n");
        assert_eq!(parsed("x serve --old-port 8"), Ok("8 127.0.0.1 [] 10s".into()));
        assert_eq!(parsed(&format!("x serve --config {path}")), Ok("7 127.0.0.1 [] 10s".into()));
    }

    #[test]
    fn accepts_common_encodings_and_redis_syntax() {
        #[track_caller]
        fn check(text: &[u8], expected: &str) {
            let path = file("people", "");
            std::fs::write(&path, text).unwrap();
            assert_eq!(parsed(&format!("x serve --config {path}")), Ok(expected.into()));
        }
        check(b"\xef\xbb\xbf# f\xfcr alle\r\nPORT = 7\r\nDrain_Timeout = \"3s\"\r\n", "7 127.0.0.1 [] 3s");
        check(b"Bind = \"::1\"\n", "1 ::1 [] 10s");
        check(
            b"# f\xfcr alle\r\nbind * -::*\r\nport 7\r\ntcp-backlog 511\r\nloglevel notice\r\n",
            "7 0.0.0.0 [] 10s",
        );
        assert_eq!(parsed("x serve --bind ::1 --loglevel warning"), Ok("1 ::1 [] 10s".into()));
    }

    #[test]
    fn errors_name_the_file_and_line() {
        let check = |text: &str, words: &str| {
            let path = file("bad", text);
            let message = parsed(&format!("x serve --config {path}")).unwrap_err();
            assert!(
                message.starts_with(&path) && message.contains(words),
                "{text:?} failed with {message:?}"
            );
        };
        check("# a\nprot = 7\n", "there is no option \"prot\" (line 2); did you mean port?");
        check("xyz = 7\n", "there is no option \"xyz\" (line 1)");
        check("\nport = { a = 1 }\n", "(line 2): port must be a plain value");
        check(
            "port = 7\n[server]\nport = 8\n",
            "(line 2): server must be a plain value or a list; the file has no",
        );
        check("\ndata = ['/a', '/b']\n", "(line 2): data takes one value, not a list");
        check("\r\n\r\nport = \"seven\"\r\n", "(line 3): invalid value 'seven' for '--port <PORT>'");
        check("\nold-port = 70000\n", "(line 2): invalid value '70000'");
        check("\ninsecure-open = 'maybe'\n", "(line 2): invalid value 'maybe'");
        check("\nhost-name = [\n'a',\n'b/c']\n", "(line 2): invalid value 'b/c'");
        check("\ndata = false\n", "(line 2): data takes a string");
        check("\nport = \n", "(line 2): TOML parse error");
        check("port = 7\nold-port = 8\n", "(line 2): port is set twice, under two of its names");
        check("\nappendonly = 3\n", "(line 2): appendonly must be yes or no");
        check("port 7\nloglevel loud\n", "(line 2): invalid value 'loud'");
        // A file is checked against the subcommand that is run, so another subcommand's options are unknown.
        let path = file("other", "port = 7\n");
        assert!(parsed(&format!("x work --config {path}")).unwrap_err().contains("there is no option"));
        let path = file("both", "listen = \"::1\"\n");
        assert_eq!(parsed(&format!("x work --config {path}")), Ok("work at ::1".into()));
        assert!(parsed("x serve --config /nowhere/at.toml").unwrap_err().contains("/nowhere/at.toml"));
    }
}
