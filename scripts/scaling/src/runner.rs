//! Runs a scenario: obtains and prepares the machines, runs each step with its events, writes the report and cleans up. A step is one
//! measurement with a given number of nodes, cores and clients. An event is an action at a planned time, such as killing a node.

use super::cluster::Cluster;
use super::ec2::Ec2;
use super::findings::{Findings, Step};
use super::here::{self, Here};
use super::load::LoadRun;
use super::machine::{Machine, Provider};
use super::programs::Layout;
use super::sampling::{client_saturation, node_busy, snapshot, stacks};
use super::scenario::{Action, Load, NodeEvent, Scenario, Size};
use super::ssh::Hosts;
use super::{Options, TAG, preflight, prepare, report, schedule};
use crate::record::{self, environment, load};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

/// Runs a scenario on the machines that `--on` selects.
pub(super) fn run(root: &Path, scenario: &Scenario, options: &Options) -> Result<(), String> {
    let tag = here::inside().unwrap_or_else(|| format!("{TAG}-{}", std::process::id()));
    let mut provider: Box<dyn Provider> = match options.on.as_str() {
        "here" => Box::new(Here),
        "ec2" => Box::new(Ec2::new(&options.ec2)),
        file => Box::new(Hosts::read(Path::new(file))?),
    };
    if here::inside().is_none() {
        let cut =
            scenario.events.iter().find(|event| matches!(event.action, Action::Node(NodeEvent::Cut, _)));
        if let Some(cut) = cut.filter(|_| options.on != "here") {
            return Err(format!("{cut} is impossible: only `--on here` controls the network links"));
        }
        options.build(root, &[&scenario.program.to_string(), "loadgen"])?;
        let program = options.program(root, scenario.program);
        preflight::check_options(scenario, &program, &options.loadgen(&program))?;
        if let Some(busy) = options.record.then(record::busy).flatten() {
            return Err(format!(
                "{busy} A run on a busy machine cannot be recorded; use `--save DIR` instead."
            ));
        }
    }
    if options.dry_run {
        println!("{}", provider.plan(&scenario.wanted(&tag))?);
        return Ok(());
    }
    if options.on == "here" && here::inside().is_none() {
        return here::enter(&tag);
    }
    let load_before = load();
    let machines = provider.machines(&scenario.wanted(&tag));
    let found = machines.and_then(|machines| Run::new(root, scenario, options, &machines)?.all(&load_before));
    // Release the machines even if the run failed. If the release fails too, report the run's error.
    let ended = provider.end();
    found.and(ended)
}

/// A run whose machines are available.
struct Run<'a> {
    root: &'a Path,
    scenario: &'a Scenario,
    on: &'a str,
    commit: Option<&'a str>,
    program: PathBuf,
    loadgen: PathBuf,
    folder: PathBuf,
    nodes: &'a [Box<dyn Machine>],
    front: Option<&'a dyn Machine>,
    clients: &'a [Box<dyn Machine>],
    machines: &'a [Box<dyn Machine>],
}

impl<'a> Run<'a> {
    fn new(
        root: &'a Path,
        scenario: &'a Scenario,
        options: &'a Options,
        machines: &'a [Box<dyn Machine>],
    ) -> Result<Self, String> {
        let program = options.program(root, scenario.program);
        let loadgen = options.loadgen(&program);
        let folder = options.folder(root, scenario);
        fs::create_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        let wanted = scenario.wanted("");
        let (servers, clients) = machines.split_at(wanted.servers());
        let (nodes, front) = (&servers[..wanted.nodes], servers.get(wanted.nodes).map(|front| &**front));
        Ok(Self {
            root,
            scenario,
            on: &options.on,
            commit: options.commit.as_deref(),
            program,
            loadgen,
            folder,
            nodes,
            front,
            clients,
            machines,
        })
    }

    fn all(&self, load_before: &str) -> Result<(), String> {
        let (file, password) = prepare::password(&self.folder)?;
        let name = self.scenario.program.to_string();
        let mut files = vec![(self.program.clone(), name.as_str()), (file.clone(), "password")];
        if matches!(self.scenario.load, Load::Loadgen { .. }) {
            files.push((self.loadgen.clone(), "loadgen"));
        }
        let prepared = prepare::all(self.machines, self.scenario, &files);
        let steps = prepared.and_then(|machines| {
            let steps = (0..self.scenario.rounds).flat_map(|_| &self.scenario.steps).enumerate();
            let steps = steps.map(|(number, size)| self.step(number, *size, &password));
            Ok((machines, steps.collect::<Result<Vec<Step>, String>>()?))
        });
        let _ = fs::remove_file(file);
        let (machines, steps) = steps?;
        let findings = Findings {
            scenario: self.scenario.name.clone(),
            question: self.scenario.question.clone(),
            on: self.on.to_owned(),
            environment: environment(self.root, self.commit, load_before),
            cpu_limit: (self.on == "here").then(|| here::cpu_limit(&self.scenario.wanted(""))),
            machines,
            steps,
        };
        findings.write(&self.folder)?;
        println!("\n{}", report::write(&self.folder)?.display());
        Ok(())
    }

    /// Starts the nodes, applies the load and the planned events, and collects the results.
    fn step(&self, number: usize, size: Size, password: &str) -> Result<Step, String> {
        let shards = size.shards.map(|shards| format!("shards {shards}, ")).unwrap_or_default();
        println!(
            "step {}: {shards}nodes {}, cores per node {}, clients {}",
            number + 1,
            size.nodes,
            size.cores,
            size.clients
        );
        let within = format!("step-{}", number + 1);
        let folder = self.folder.join(&within);
        fs::create_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        let clients = &self.clients[..size.clients];
        let layout = Layout {
            scenario: self.scenario,
            size,
            nodes: &self.nodes[..self.scenario.nodes_max(size)],
            front: self.front,
        };
        let mut cluster = Cluster::start(layout, clients, &folder)?;
        let load_run = LoadRun { layout, clients, password, folder: &folder };
        let step = self.measure(&load_run, &mut cluster, size, &folder);
        // The logs are saved even if the step has failed.
        let files = cluster.stop(&folder);
        let mut step = step?;
        step.files.extend(files?);
        step.files.iter_mut().for_each(|file| *file = format!("{within}/{file}"));
        Ok(Step { nodes: size.nodes, shards: size.shards, cores: size.cores, clients: size.clients, ..step })
    }

    fn measure(
        &self,
        load_run: &LoadRun<'_>,
        cluster: &mut Cluster<'_>,
        size: Size,
        folder: &Path,
    ) -> Result<Step, String> {
        let running: Vec<(&dyn Machine, u32)> = cluster.running().collect();
        let snapshots = || {
            let nodes = running.iter().map(|(machine, pid)| snapshot(*machine, Some(*pid)));
            nodes
                .chain(load_run.clients.iter().map(|client| snapshot(&**client, None)))
                .collect::<Result<Vec<_>, _>>()
        };
        std::thread::scope(|scope| {
            let (began_sender, began_receiver) = channel();
            let load =
                scope.spawn(move || load_run.run(|seconds| began_sender.send(seconds).unwrap_or_default()));
            let began = began_receiver.recv();
            let (start, before) = (Instant::now(), snapshots()?);
            let mut events = None;
            let mut sampled = Vec::new();
            if let Ok(seconds) = began {
                if self.scenario.flame_graphs {
                    for (machine, pid) in running.iter().copied() {
                        sampled
                            .push(scope.spawn(move || stacks(machine, pid, seconds, &self.program, folder)));
                    }
                }
                events = Some(schedule::apply(scope, cluster, start)?);
            }
            // If the duration is known, read the CPU time counters exactly when the measurement ends, because loadgen keeps
            // running for a while to write its results.
            let over = match began {
                Ok(Some(seconds)) => {
                    std::thread::sleep(Duration::from_secs_f64(seconds).saturating_sub(start.elapsed()));
                    Some(snapshots()?)
                }
                _ => None,
            };
            let mut step = load.join().map_err(|_| "the load thread failed".to_owned())??;
            let after = over.map_or_else(snapshots, Ok)?;
            step.events = events.map_or(Ok(Vec::new()), |finish| finish())?;
            step.doubts.extend(late_event(&step));
            let pairs = || before.iter().zip(&after);
            let busy = running.iter().zip(pairs());
            step.time =
                busy.filter_map(|((machine, _), (a, b))| node_busy(*machine, size.cores, a, b)).collect();
            let clients = load_run.clients.iter().zip(pairs().skip(running.len()));
            step.doubts
                .extend(clients.filter_map(|(client, (a, b))| client_saturation(&**client, a, b)).next());
            for (stacks, (machine, _)) in sampled.into_iter().zip(&running) {
                match stacks.join().map_err(|_| "a sampling thread failed".to_owned())? {
                    Ok(groups) => {
                        step.files.push(format!("{}.folded", machine.name()));
                        let time = step.time.iter_mut().find(|time| time.machine == machine.name());
                        time.into_iter().for_each(|time| time.groups.clone_from(&groups));
                    }
                    Err(why) => println!("no flame graph of {}: {why}", machine.name()),
                }
            }
            Ok(step)
        })
    }
}

/// Returns a warning if the measurement ended before an event occurred, or while the slots of a joining or draining shard were still
/// migrating.
fn late_event(step: &Step) -> Option<String> {
    let end: f64 = step.operations.iter().map(|operation| operation.seconds).sum();
    let late = step.events.iter().find(|event| event.finished.unwrap_or(event.second) > end)?;
    Some(format!("the load ended at second {end:.1}, too early for the event \"{}\"", late.what))
}
