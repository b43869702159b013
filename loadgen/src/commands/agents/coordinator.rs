//! The coordinator of a distributed run. It runs the load on agents (`loadgen agent` processes), and collects their results.

use super::handshake::{handshake, read_key};
use super::messages::{FromAgent, PREPARE_TIMEOUT, REPLY_TIMEOUT, ToAgent, receive, send};
use crate::measurement::Statistics;
use crate::options::take_option;
use crate::plan::{RunPlan, STATUS_UNREACHABLE, connect};
use reactor::ExitError;
use std::net::TcpStream;
use std::time::Duration;
use wire::cluster_auth::{End, Key};

/// The coordinator stops waiting for an agent's result when the run has taken this much longer than its warm-up and duration.
const OVERTIME_MAX: Duration = Duration::from_secs(120);
/// If the run has no duration, the coordinator waits at most this long for an agent's result.
const UNBOUNDED_MAX: Duration = Duration::from_secs(24 * 3600);
/// Options that apply only to the coordinator and are not forwarded to agents.
const OWN_OPTIONS: [&str; 10] = [
    "--agents",
    "--key-file",
    "--out",
    "-o",
    "--events",
    "--history",
    "--metric",
    "--cores",
    "--git-commit",
    "--fail-if",
];

/// Returns the statistics of every core of every agent, and the utilization of the busiest core.
pub(crate) fn run_on_agents(plan: &RunPlan) -> Result<(Vec<Statistics>, Option<f64>), ExitError> {
    let key = plan.args.key_file.as_deref().map(read_key).transpose()?;
    let arguments = arguments_for_agents(&plan.args.arguments)?;
    if plan.args.has_typed_credentials() {
        eprintln!(
            "warning: the credentials on the command line are sent to the agents unencrypted; give --password-file or \
             --header-file to the run and to each agent instead"
        );
    }
    let mut agents = Vec::new();
    for name in &plan.args.agents {
        let mut agent = AgentConnection::open(name, key.as_ref())?;
        agent.send(&ToAgent::Run(arguments.clone(), plan.load.seed))?;
        match agent.receive(REPLY_TIMEOUT)? {
            FromAgent::Ready(cores) => agent.cores = cores,
            other => return Err(agent.unexpected(&other)),
        }
        agents.push(agent);
    }
    let total = agents.iter().map(|agent| usize::from(agent.cores)).sum::<usize>();
    let total = u16::try_from(total)
        .map_err(|_| ExitError::misuse(format!("the agents have too many cores: {total}")))?;
    let mut first = 0;
    for agent in &mut agents {
        agent.send(&ToAgent::Prepare(first, total))?;
        first += agent.cores;
    }
    for agent in &mut agents {
        match agent.receive(PREPARE_TIMEOUT)? {
            FromAgent::Prepared => {}
            other => return Err(agent.unexpected(&other)),
        }
    }
    eprintln!("{} agents with {total} cores are ready", agents.len());
    for agent in &mut agents {
        agent.send(&ToAgent::Start)?;
    }
    let load = &plan.load;
    let timeout = load.duration.map_or(UNBOUNDED_MAX, |duration| load.warm_up + duration + OVERTIME_MAX);
    let (mut results, mut busiest) = (Vec::new(), None);
    for agent in &mut agents {
        match agent.receive(timeout)? {
            FromAgent::Finished(cores, busy) => {
                results.extend(cores);
                busiest = busy.into_iter().chain(busiest).reduce(f64::max);
            }
            other => return Err(agent.unexpected(&other)),
        }
    }
    Ok((results, busiest))
}

/// Returns the arguments to forward to the agents.
fn arguments_for_agents(arguments: &[String]) -> Result<Vec<String>, ExitError> {
    let mut arguments = arguments.to_vec();
    take_option(&mut arguments, &OWN_OPTIONS)?;
    arguments.retain(|argument| argument != "--strict" && argument != "--json");
    Ok(arguments)
}

struct AgentConnection {
    name: String,
    stream: TcpStream,
    cores: u16,
}

impl AgentConnection {
    fn open(name: &str, key: Option<&Key>) -> Result<Self, ExitError> {
        let unreachable = |why: String| ExitError {
            status: STATUS_UNREACHABLE,
            sentence: format!("agent {name} cannot be reached: {why}"),
        };
        let stream = connect(name, REPLY_TIMEOUT).map_err(|error| unreachable(error.to_string()))?;
        let mut agent = Self { name: name.to_owned(), stream, cores: 0 };
        let result = handshake(&mut agent.stream, End::Dialler, key);
        result.map_err(|error| agent.error(&error.to_string()))?;
        Ok(agent)
    }

    fn send(&mut self, message: &ToAgent) -> Result<(), ExitError> {
        send(&mut self.stream, message).map_err(|why| self.error(&why))
    }

    fn receive(&mut self, timeout: Duration) -> Result<FromAgent, ExitError> {
        receive(&mut self.stream, timeout).map_err(|why| self.error(&why))
    }

    fn error(&self, why: &str) -> ExitError {
        ExitError { status: STATUS_UNREACHABLE, sentence: format!("agent {}: {why}", self.name) }
    }

    fn unexpected(&self, message: &FromAgent) -> ExitError {
        match message {
            FromAgent::Failed(why) => self.error(why),
            FromAgent::Finished(..) => self.error(
                "the run was aborted before its load began: check that the agent can reach the target",
            ),
            FromAgent::Ready(_) | FromAgent::Prepared => self.error("received an unexpected message"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_of_the_coordinator_are_not_forwarded() {
        let line = "t -c 5 --agents a:1 --no-preload --no-rx-timestamps --strict --json --fail-if errors>0 --out=d --cores 1";
        let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
        assert_eq!(
            arguments_for_agents(&arguments).unwrap().join(" "),
            "t -c 5 --no-preload --no-rx-timestamps"
        );
    }
}
