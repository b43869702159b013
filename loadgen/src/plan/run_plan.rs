//! The plan of a run: the load, the cores that generate it, and the output options.

use super::cluster_map::ClusterMap;
use super::http_targets::http_request;
use super::limits::check_limits;
use super::load::Load;
use super::login::Login;
use super::redis::RedisLoad;
use super::target::{Protocol, Scheme, Target};
use super::transport::Transport;
use super::values::VERSIONED_VALUE_MIN;
use crate::options::{OperationMix, RunArgs};
use reactor::ExitError;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// How long an idle worker thread on a dedicated CPU spins before it sleeps. Spinning avoids the latency of waking up, which matters only
/// at high request rates. At those rates, the interval between requests is shorter than `SPIN`, so the worker never sleeps.
const SPIN: Duration = Duration::from_millis(1);
/// The duration of a run for which neither a duration nor a number of requests is given.
const DURATION: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub(crate) struct RunPlan {
    pub(crate) load: Load,
    /// The CPUs on which to generate the load, as the kernel numbers them. If this is empty, the default cores are used.
    pub(crate) cores: Vec<usize>,
    pub(crate) spin: Duration,
    /// The parsed arguments, for the settings that are not part of `load`.
    pub(crate) args: RunArgs,
}

impl RunPlan {
    /// Validates the arguments, resolves the target and, for a cluster, fetches the slot map. `random_seed` is used if
    /// `--seed` is not given.
    pub(crate) fn new(args: RunArgs, random_seed: u64) -> Result<Self, ExitError> {
        let target = Target::parse(&args.target, args.tls.tls)?.with_password(&args.credentials.password)?;
        let scheme = target.scheme;
        check_limits(&args)?;
        if args.reconnect && (args.pipeline > 1 || scheme == Scheme::Cluster) {
            return Err(ExitError::misuse("--reconnect supports neither --pipeline nor resp-cluster://"));
        }
        if args.http.http2 && !scheme.is_http() {
            return Err(ExitError::misuse("--http2 needs an http:// or https:// target"));
        }
        let sources = args.source.clone().unwrap_or_default();
        let mut targets = target.resolve(sources.first().copied(), args.timeout)?;
        let mut login = login(&target, Transport::new(&target, &targets, &args.tls)?)?;
        let (mut slot_owners, mut node_names) = (None, BTreeMap::new());
        let mut replicas = Vec::new();
        let protocol = match scheme {
            Scheme::Resp => Protocol::Resp,
            Scheme::Frame => Protocol::FramedText,
            Scheme::Cluster => {
                let cluster = ClusterMap::discover(&targets, &login, args.timeout)?;
                replicas = cluster.replicas.into_iter().collect();
                targets = cluster.nodes;
                node_names = cluster.names;
                for (host, ip) in &node_names {
                    login.transport.add_host(*ip, host);
                }
                slot_owners = Some(cluster.slot_owners.into());
                Protocol::Resp
            }
            Scheme::Http | Scheme::Jobs | Scheme::Faas | Scheme::Waves => {
                Protocol::Http(Arc::new(http_request(&target, targets[0], &args).map_err(ExitError::misuse)?))
            }
        };
        let matches = |source: &IpAddr| targets.iter().all(|target| target.is_ipv4() == source.is_ipv4());
        if let Some(source) = sources.iter().find(|source| !matches(source)) {
            return Err(ExitError::misuse(format!(
                "--source {source} and the target have different address families"
            )));
        }
        let load = Load {
            protocol,
            login,
            targets,
            sources,
            connections: args.connections as u32,
            pipeline: args.pipeline as u32,
            reconnect: args.reconnect,
            rate: args.rate,
            arrival: args.arrival,
            ramp: args.ramp,
            warm_up: args.warm_up,
            duration: args.duration.or(args.requests.is_none().then_some(DURATION)),
            requests: args.requests,
            keys: args.keys,
            key_size: args.key_size,
            key_choice: args.key_choice,
            value_sizes: args.value_size.clone(),
            mix: if scheme.is_http() { OperationMix { get: 1, set: 0, del: 0 } } else { args.mix },
            slot_owners,
            node_names: Arc::new(node_names),
            replicas,
            seed: args.seed.unwrap_or(random_seed),
            think_time: args.think_time,
            timeout: args.timeout,
            preload: !args.no_preload && !scheme.is_http(),
            check_values: !args.no_check,
            ..Load::default()
        };
        let database = if scheme == Scheme::Resp { target.database()? } else { None };
        let load = RedisLoad::apply(load, &args, database).map_err(ExitError::misuse)?;
        let no_history = history_unsupported_reason(&load);
        if let (Some(_), Some(why)) = (&args.history, no_history) {
            return Err(ExitError::misuse(format!("--history {why}")));
        }
        let read_back = args.events.is_some() && no_history.is_none();
        let load = Load { record_history: read_back || args.history.is_some(), read_back, ..load };
        Ok(Self {
            load,
            cores: args.cores.clone().unwrap_or_default(),
            // Without `--cores`, a worker may share its CPU with the server, so the worker sleeps instead of spinning.
            spin: args.spin.unwrap_or(if args.cores.is_some() { SPIN } else { Duration::ZERO }),
            args,
        })
    }

    /// Returns whether the comparison with the server's counter covers only the calls of scripts.
    pub(crate) fn counts_script_calls(&self) -> bool {
        self.args.metric.is_none() && self.load.calls_scripts()
    }

    /// Builds a plan from the arguments in `line`, which is split at whitespace. Quoting is not supported. The seed defaults to 77.
    #[cfg(test)]
    pub(crate) fn from_command_line(line: &str) -> Result<Self, ExitError> {
        let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        Self::new(crate::options::parse_run(&arguments)?, 77)
    }
}

pub(super) fn login(target: &Target<'_>, transport: Transport) -> Result<Login, ExitError> {
    let credentials = target.credentials.as_ref().map(|(user, password)| (&user[..], &password[..]));
    match (target.scheme, credentials) {
        (Scheme::Frame, Some(_)) => Err(ExitError::misuse("frame:// does not support passwords")),
        _ if target.scheme.is_http() => Ok(Login::new(transport, None, None)),
        _ => {
            let database = target.database()?.filter(|number| *number != 0);
            Ok(Login::new(transport, credentials, database)
                .with_implicit_password(target.is_password_implicit))
        }
    }
}

/// Returns the reason why linearizability cannot be checked under this load, or `None` if it can.
fn history_unsupported_reason(load: &Load) -> Option<&'static str> {
    let named = load.value_sizes.min() >= VERSIONED_VALUE_MIN;
    match (&load.protocol, load.preload, named, load.mix.del) {
        (Protocol::Http(_), ..) => {
            Some("records reads and writes of keys, so it does not support HTTP targets")
        }
        _ if load.redis.is_some() => Some("supports neither --command nor --replay"),
        (_, false, ..) => Some("needs every key written before the run: leave out --no-preload"),
        (_, _, false, _) => {
            Some("needs values that contain their version: use a --value-size of at least 16")
        }
        (.., 1..) => Some("supports only reads and writes: leave del out of the --mix"),
        (.., 0) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_have_defaults() {
        let load = |line: &str| RunPlan::from_command_line(line).unwrap().load;
        let plain = load("resp://127.0.0.1:6379,127.0.0.1:6380");
        assert_eq!((plain.targets.len(), plain.duration), (2, Some(DURATION)));
        assert_eq!((plain.seed, plain.preload, plain.every_key_exists()), (77, true, true));
        assert_eq!(load("resp://127.0.0.1:1 -n 5").duration, None);
        assert!(!load("frame://127.0.0.1:1 --mix del=1").every_key_exists());
        assert_eq!(load("frame://127.0.0.1:1 --seed 5").seed, 5);
    }

    #[test]
    fn invalid_plans_are_refused() {
        let status = |line: &str| RunPlan::from_command_line(line).unwrap_err().status;
        for line in [
            "127.0.0.1:6379",
            "http://127.0.0.1:80 --tls-insecure",
            "https://127.0.0.1:80 --tls-ca /nowhere",
            "resp://127.0.0.1:1 --reconnect --pipeline 2",
            "http://",
            "http://127.0.0.1:80/a%20b --header x",
            "faas://127.0.0.1:80",
            "frame://127.0.0.1",
            "resp://127.0.0.1:1 -c 0",
            "resp://127.0.0.1:1 --key-size 3",
            "resp://127.0.0.1:1 --value-size 17MiB",
            "resp://127.0.0.1:1 --value-size 16MiB --pipeline 3",
            "resp://127.0.0.1:1 --duration 0s",
            "resp://127.0.0.1:1 --arrival poisson",
            "resp://127.0.0.1:1 --value-size 16-17MiB",
            "resp://[::1]:1 --source 127.0.0.2",
        ] {
            assert_eq!(status(line), 2, "{line}");
        }
        assert_eq!(status("resp://127.0.0.1:notaport"), 1);
    }

    #[test]
    fn repeated_scheme_in_a_target_list_is_refused() {
        for line in ["resp://127.0.0.1:1,resp://127.0.0.1:2", "http://127.0.0.1:1,http://127.0.0.1:2/a"] {
            let error = RunPlan::from_command_line(line).unwrap_err();
            assert!(error.status == 2 && error.sentence.contains("write the scheme only once"), "{error}");
        }
        assert!(RunPlan::from_command_line("http://127.0.0.1:1,127.0.0.1:2/a?from=b,http://c").is_ok());
    }
}
