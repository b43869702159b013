//! The program-specific parts of a run: server command lines, readiness checks and load targets.
//!
//! A *step* is one measurement with a given cluster size. For `balancer` and `faas`, a *front server* receives the load and passes it on to
//! the nodes, which are the replicas or the workers.

use super::machine::{Machine, words};
use super::scenario::{Program, Scenario, Size};
use data_encoding::BASE64;
use serde_json::{Map, Value, json};
use std::time::{Duration, Instant};

/// The default ports. When machines share a host, [`Machine::socket`] adds a different multiple of 100 to the ports of each
/// machine. Any two default ports of one server must therefore differ in their last two digits or be thousands apart. Otherwise
/// the ports of two machines could collide.
const DHT_FRAMED: u16 = 5050;
pub(super) const DHT_RESP: u16 = 5079;
/// A static node (a node listed in `nodes.json`) uses this port as its first per-core port. A member of a shard uses it as its
/// `--cluster-client-port`.
const DHT_CORES: u16 = 7000;
/// The port of `/metrics`, and of the whole HTTP API of `faas` and `scheduler`.
const HTTP: u16 = 9121;
/// The request port of the balancer and its replicas, and the port to which `faas` workers connect.
const TRAFFIC: u16 = 5000;

/// The timeout for the running servers to find each other.
const SERVING_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Python's `eval`, pickled by name so that it works with any Python version.
const EVAL: &[u8] = b"\x80\x02cbuiltins\neval\n.";

/// The servers of a step on their machines.
#[derive(Clone, Copy)]
pub(super) struct Layout<'a> {
    pub(super) scenario: &'a Scenario,
    pub(super) size: Size,
    /// The nodes, including those that join during the step.
    pub(super) nodes: &'a [Box<dyn Machine>],
    pub(super) front: Option<&'a dyn Machine>,
}

impl<'a> Layout<'a> {
    /// Returns the nodes in order, then the front server.
    pub(super) fn machines(&self) -> impl Iterator<Item = &'a dyn Machine> + use<'a> {
        self.nodes.iter().map(|machine| &**machine).chain(self.front)
    }

    /// Returns the machine that clients contact first.
    fn entry_machine(&self) -> &'a dyn Machine {
        self.front.unwrap_or(&*self.nodes[0])
    }

    /// Returns the server's command line for the machine `number`.
    pub(super) fn command(&self, number: usize) -> Vec<String> {
        let (line, options) = match self.nodes.get(number) {
            Some(machine) => (self.node_line(number, &**machine), &self.scenario.options),
            None => (self.front_line(), &self.scenario.front_options),
        };
        [words(&line).as_slice(), options].concat()
    }

    /// Returns whether the server on machine `number` prints a READY line. A replica of the balancer prints no such line.
    /// Instead, the balancer's health checks detect when a replica is ready.
    pub(super) fn prints_ready(&self, number: usize) -> bool {
        self.scenario.program != Program::Balancer || number == self.nodes.len()
    }

    fn node_line(&self, id: usize, machine: &dyn Machine) -> String {
        let (address, cores) = (machine.address(), machine.core_list(self.size.cores));
        let port = |default| machine.socket(default).port();
        match self.scenario.program {
            Program::Dht if self.size.shards.is_some() => format!(
                "./dht serve --data data --key-file password --auth-file password --listen {address} --cores {cores} \
                 --port {} --frame-port {} --cluster-client-port {} --metrics-port {} {}",
                port(DHT_RESP),
                port(DHT_FRAMED),
                port(DHT_CORES),
                port(HTTP),
                self.membership_options(id)
            ),
            Program::Dht => format!(
                "./dht serve --nodes nodes.json --id {id} --listen {address} --core-port {} --metrics-port {} \
                 --placement {} --cores {cores} --auth-file password --durability memory",
                port(DHT_CORES),
                port(HTTP),
                self.scenario.placement
            ),
            Program::Balancer => format!(
                "taskset -c {cores} ./balancer replica --listen {address} --port {} --id {id}",
                port(TRAFFIC)
            ),
            // No sandbox is needed: only the scenario submits functions and jobs, and the password is specific to this
            // run.
            Program::Faas => format!(
                "taskset -c {cores} ./faas worker --push {} tcp://{} --auth-file password --allow-unrestricted",
                self.size.cores,
                self.entry_machine().socket(TRAFFIC)
            ),
            Program::Scheduler => format!(
                "taskset -c {cores} ./scheduler node --id {} --cluster {} --data data --key-file password \
                 --auth-file password --allow-unrestricted",
                id + 1,
                self.each_node(",", |id, node| format!("{}={}", id + 1, node.socket(HTTP)))
            ),
        }
    }

    /// Returns the `--shard` and `--join` options of node `id`. The nodes of shard 0 form the cluster. If that is only one node, all
    /// initial nodes do. A node that joins later gets all initial nodes too, because an injected fault may have taken shard 0 down.
    fn membership_options(&self, id: usize) -> String {
        let per_shard = self.size.nodes_per_shard();
        let seeds =
            &self.nodes[..if id < self.size.nodes && per_shard > 1 { per_shard } else { self.size.nodes }];
        let joins: Vec<String> =
            seeds.iter().map(|seed| format!("--join {}", seed.socket(DHT_RESP))).collect();
        format!("--shard {} {}", shard_name(id / per_shard), joins.join(" "))
    }

    fn front_line(&self) -> String {
        let (program, front) = (self.scenario.program, self.entry_machine());
        let (address, [traffic, http]) =
            (front.address(), [TRAFFIC, HTTP].map(|port| front.socket(port).port()));
        let own = match program {
            Program::Balancer => {
                let replicas =
                    self.each_node(" ", |_, node| format!("--replica-address {}", node.socket(TRAFFIC)));
                format!("--port {traffic} --admin-listen {address} --admin-port {http} {replicas}")
            }
            Program::Faas => format!("--port {http} --mode push --dispatch-port {traffic} --data data"),
            Program::Dht | Program::Scheduler => unreachable!("these programs have no front server"),
        };
        format!(
            "./{program} serve --listen {address} --cores {} --auth-file password {own}",
            front.core_list(self.size.cores)
        )
    }

    fn each_node(&self, between: &str, text: impl Fn(usize, &dyn Machine) -> String) -> String {
        self.nodes.iter().enumerate().map(|(id, node)| text(id, &**node)).collect::<Vec<_>>().join(between)
    }

    /// Returns the contents of `nodes.json`, which static nodes of `dht` and their clients read. Returns `None` if the step has
    /// shards or runs another program.
    pub(super) fn node_list(&self) -> Option<String> {
        let entries = self.nodes.iter().enumerate().map(|(id, node)| {
            let [framed, resp] = [DHT_FRAMED, DHT_RESP].map(|port| node.socket(port).port());
            (
                id.to_string(),
                json!({"ip": node.address().to_string(), "port": framed, "resp": resp, "cores": self.size.cores}),
            )
        });
        (self.scenario.program == Program::Dht && self.size.shards.is_none())
            .then(|| format!("{:#}\n", Value::Object(entries.collect::<Map<_, _>>())))
    }

    /// Waits until the front server sees all nodes, or the nodes have elected a leader.
    pub(super) fn await_serving(&self) -> Result<(), String> {
        let (metric, wanted) = match self.scenario.program {
            Program::Dht => return Ok(()),
            Program::Balancer => ("balancer_replicas_healthy", self.nodes.len()),
            Program::Faas => ("faas_workers", self.nodes.len()),
            Program::Scheduler => ("scheduler_leads", 1),
        };
        let until = Instant::now() + SERVING_TIMEOUT;
        loop {
            let found = sum(&self.with_metrics().map(metrics).collect::<Result<String, _>>()?, metric);
            if found >= wanted {
                return Ok(());
            }
            if Instant::now() > until {
                return Err(format!(
                    "the servers did not find each other: {metric} is {found}, not {wanted}"
                ));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the machines whose servers have metrics. Replicas and workers have none.
    pub(super) fn with_metrics(&self) -> impl Iterator<Item = &'a dyn Machine> + use<'a> {
        self.machines().skip(if self.front.is_some() { self.nodes.len() } else { 0 })
    }

    /// The target of `loadgen run`, and the options that go with it.
    pub(super) fn target(&self, password: &str) -> Result<Vec<String>, String> {
        let (entry_machine, token) =
            (self.entry_machine(), format!("--header=Authorization: Bearer {password}"));
        Ok(match self.scenario.program {
            Program::Dht => vec![format!("resp-cluster://:{password}@{}", entry_machine.socket(DHT_RESP))],
            Program::Balancer => vec![format!("http://{}/home", entry_machine.socket(TRAFFIC))],
            Program::Faas => {
                let arguments =
                    BASE64.encode(&pickled_argument(self.scenario.task.as_deref().unwrap_or("None")));
                let target =
                    format!("faas://{}/{}", entry_machine.socket(HTTP), register_eval(entry_machine)?);
                vec![target, token, format!("--body={arguments}")]
            }
            Program::Scheduler => vec![
                format!("jobs://{}", self.each_node(",", |_, node| node.socket(HTTP).to_string())),
                token,
            ],
        })
    }
}

pub(super) fn shard_name(shard: usize) -> String {
    format!("shard-{shard}")
}

pub(super) fn is_leader(machine: &dyn Machine) -> bool {
    curl(machine, "/healthz/leader", &[]).is_ok()
}

pub(super) fn metrics(machine: &dyn Machine) -> Result<String, String> {
    curl(machine, "/metrics", &[])
}

/// Sums a metric over all its labels.
fn sum(metrics: &str, name: &str) -> usize {
    let lines = metrics
        .lines()
        .filter_map(|line| line.strip_prefix(name))
        .filter(|rest| rest.starts_with([' ', '{']));
    lines.filter_map(|rest| rest.rsplit(' ').next()?.parse::<usize>().ok()).sum()
}

fn register_eval(service: &dyn Machine) -> Result<String, String> {
    let body = json!({"name": "eval", "payload": BASE64.encode(EVAL)}).to_string();
    let answer = curl(service, "/register_function", &["-H", "Content-Type: application/json", "-d", &body])?;
    let id = serde_json::from_str::<Value>(&answer)
        .ok()
        .and_then(|answer| answer["function_id"].as_str().map(str::to_owned));
    id.ok_or_else(|| format!("faas did not register the function: {answer}"))
}

/// Returns the Python pickle of `((text,), {})`: the arguments of a call with one positional argument and no keyword arguments.
fn pickled_argument(text: &str) -> Vec<u8> {
    [b"\x80\x02X".as_slice(), &(text.len() as u32).to_le_bytes(), text.as_bytes(), b"\x85}\x86."].concat()
}

/// Sends an HTTP request from the server's own machine, because that machine may be reachable only by ssh.
fn curl(machine: &dyn Machine, path: &str, options: &[&str]) -> Result<String, String> {
    let url = format!("http://{}{path}", machine.socket(HTTP));
    let line = r#"curl -gsSf -m 5 --noproxy '*' -H "Authorization: Bearer $(cat password)" "$@""#;
    let command: Vec<String> =
        ["sh", "-c", line, "sh", &url].iter().chain(options).map(|word| (*word).to_owned()).collect();
    let output = machine.run(&command, SERVING_TIMEOUT)?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => {
            Err(format!("{}: {url}: {}", machine.name(), String::from_utf8_lossy(&output.stderr).trim()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_added_up_over_its_labels() {
        assert_eq!(sum("# HELP up 9\nup{core=\"0\"} 2\nup 1\nuptime 70\n", "up"), 3);
    }
}
