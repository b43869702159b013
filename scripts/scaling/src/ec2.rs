//! Rents EC2 instances through the `aws` command line.
//!
//! A forgotten instance could cost money for months, so three independent mechanisms terminate instances. The run terminates its instances
//! no matter how it ends. `scripts/scale sweep` finds instances by the tag that they get at launch. Finally, each instance shuts itself
//! down after a time limit.

mod aws;
mod ending;
mod firewall;
mod plan;

use super::machine::{CleanupGuard, Machine, Provider, Wanted, words};
use super::ssh::{self, Host, SshMachine};
use clap::Args;
use ending::Ledger;
use plan::Plan;
use serde_json::Value;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The interval for polling whether the instances are ready.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Command-line options for `--on ec2`.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "With --on ec2")]
pub(crate) struct Ec2Options {
    /// Instance type of all machines
    #[arg(long, default_value = "c7i.2xlarge", value_name = "TYPE")]
    machine_type: String,
    /// AWS region [default: the one from `aws configure`]
    #[arg(long)]
    region: Option<String>,
    /// Refuse to start if all machines together cost more than this per hour
    #[arg(long, default_value_t = 5.0, value_name = "DOLLARS")]
    price_limit: f64,
    /// Hourly price of one machine, used if `aws pricing` fails
    #[arg(long, value_name = "DOLLARS")]
    price: Option<f64>,
    /// An existing placement group, which keeps the machines close together
    #[arg(long, value_name = "NAME")]
    placement_group: Option<String>,
    /// A security group that allows ssh from here and traffic between its members [default: a new group, which is
    /// deleted after the run]
    #[arg(long, value_name = "ID")]
    security_group: Option<String>,
    /// The IPv4 address or network from which the new security group admits ssh [default: this machine's public address]
    #[arg(long, value_name = "CIDR", value_parser = firewall::parse_network, conflicts_with = "security_group")]
    ssh_from: Option<String>,
    /// The service that returns this machine's public address; not used with --ssh-from or --security-group
    #[arg(long, value_name = "URL", default_value = "https://checkip.amazonaws.com")]
    address_service: String,
    /// The machine image, as an ID or a parameter that resolves to one [default: Ubuntu 24.04]
    #[arg(long, value_name = "AMI")]
    image: Option<String>,
    /// The user for ssh logins
    #[arg(long, default_value = "ubuntu", value_name = "NAME")]
    image_user: String,
    /// Give up if a machine is not reachable within this time
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    answers_within: u64,
    /// Machines terminate themselves after this time, even if the run has not finished
    #[arg(long, default_value_t = 120, value_name = "MINUTES", value_parser = clap::value_parser!(u32).range(1..))]
    minutes_max: u32,
    /// Start or sweep without asking for confirmation
    #[arg(long)]
    yes: bool,
}

/// The instances of a run. They are terminated when this value is dropped or the process exits.
pub(crate) struct Ec2 {
    options: Ec2Options,
    /// The run's unique ID, which distinguishes its instances from those of other runs in the account.
    run: String,
    ending: Option<CleanupGuard>,
}

impl Ec2 {
    pub(crate) fn new(options: &Ec2Options) -> Self {
        let read = |file| std::fs::read_to_string(file).unwrap_or_default();
        let (host, random) = (read("/proc/sys/kernel/hostname"), read("/proc/sys/kernel/random/uuid"));
        let run = format!("{}-{}", host.trim(), random.split('-').next().unwrap_or_default());
        Self { options: options.clone(), run, ending: None }
    }

    /// Returns the directory for the run's ssh key and its `Ledger`, which lists the resources to remove. The directory is deleted after
    /// those resources.
    fn folder(&self) -> PathBuf {
        std::env::temp_dir().join(format!("ringwise-ec2-{}", self.run))
    }

    /// Returns the arguments for the `aws` call that launches the instances and prints their IDs. The call launches either all instances or
    /// none.
    fn request(&self, plan: &Plan, security_group: &str) -> Vec<String> {
        let (region, count, options, run) = (&plan.region, plan.machines, &self.options, &self.run);
        let image = options.image.clone().unwrap_or_else(ubuntu);
        let user_data = self.folder().join("user-data").display().to_string();
        let tags = format!("Tags=[{{Key={},Value={run}}},{{Key=Name,Value={run}}}]", ending::TAG);
        let mut call = words(&format!("ec2 run-instances --region {region} --count {count}"));
        call.extend([
            "--instance-type".to_owned(),
            options.machine_type.clone(),
            "--image-id".to_owned(),
            image,
        ]);
        call.extend(words("--instance-initiated-shutdown-behavior terminate --tag-specifications"));
        call.push(format!("ResourceType=instance,{tags}"));
        call.extend(["--user-data".to_owned(), format!("file://{user_data}")]);
        if let Some(group) = &options.placement_group {
            call.extend(["--placement".to_owned(), format!("GroupName={group}")]);
        }
        if plan.disables_smt {
            call.extend(words(&format!("--cpu-options CoreCount={},ThreadsPerCore=1", plan.cores)));
        }
        call.extend(["--security-group-ids".to_owned(), security_group.to_owned()]);
        call.extend(words("--query Instances[].InstanceId --output text"));
        call
    }

    /// Waits until every instance is running and reachable by ssh.
    fn reach(&self, plan: &Plan, ids: &[String], tag: &str) -> Result<Vec<Box<dyn Machine>>, String> {
        let until = Instant::now() + Duration::from_secs(self.options.answers_within);
        let mut machines: Vec<Box<dyn Machine>> = Vec::new();
        for (at, found) in running(plan, ids, until)?.into_iter().enumerate() {
            let host = Host {
                name: format!("machine-{at}"),
                address: found.private_address,
                ssh: found.ssh_address,
                user: Some(self.options.image_user.clone()),
                port: None,
                key: Some(self.folder().join("key")),
                known_hosts: Some(self.folder().join("known_hosts")),
                cores: plan.cores,
            };
            while !ssh::answers(&host) {
                if Instant::now() > until {
                    let (id, address, seconds) = (&found.id, &host.ssh, self.options.answers_within);
                    return Err(format!(
                        "{id} at {address} was not reachable by ssh within {seconds} s; check that its security group allows ssh from here (--ssh-from)"
                    ));
                }
                std::thread::sleep(POLL_INTERVAL);
            }
            machines.push(Box::new(SshMachine::new(&host, tag)?));
        }
        Ok(machines)
    }
}

impl Provider for Ec2 {
    fn plan(&self, wanted: &Wanted) -> Result<String, String> {
        let plan = Plan::new(&self.options, wanted)?;
        let (region, options) = (&plan.region, &self.options);
        let group = options.security_group.as_deref().unwrap_or("GROUP");
        let mut lines = vec![
            aws::shell_line(&self.request(&plan, group)),
            aws::shell_line(&describe_instances(&plan, &["ID".to_owned()])),
            format!("ssh -i {} {}@ADDRESS", self.folder().join("key").display(), options.image_user),
            format!("aws ec2 terminate-instances --region {region} --instance-ids ID"),
        ];
        if options.security_group.is_none() {
            let network = options.ssh_from.as_deref().unwrap_or("PUBLIC-ADDRESS/32");
            let calls =
                [firewall::create_call(region, &self.run), firewall::authorize_call(region, group, network)];
            lines.splice(..0, calls.map(|call| aws::shell_line(&call)));
            lines.push(aws::shell_line(&firewall::delete_call(region, group)));
        }
        Ok(format!("{}\n  {}", plan.text(options), lines.join("\n  ")))
    }

    fn machines(&mut self, wanted: &Wanted) -> Result<Vec<Box<dyn Machine>>, String> {
        let plan = Plan::new(&self.options, wanted)?;
        println!("{}", plan.text(&self.options));
        if !self.options.yes {
            confirm("Start them")?;
        }
        let ledger = Ledger(self.folder());
        self.ending = Some(CleanupGuard::run(&ledger.cleanup_command(&plan.region, &self.run))?);
        write_key(&self.folder(), self.options.minutes_max)?;
        let group = match &self.options.security_group {
            Some(group) => group.clone(),
            None => firewall::create(&self.options, &plan.region, &self.run, &ledger)?,
        };
        println!("requesting {} machines", plan.machines);
        let request = self.request(&plan, &group);
        let ids =
            words(&ledger.record("instances", plan.machines, || match self.options.security_group {
                Some(_) => aws::text(&request),
                None => aws::retry_on(firewall::GROUP_NOT_FOUND, &request),
            })?);
        println!("waiting for {}", ids.join(" "));
        self.reach(&plan, &ids, &wanted.tag)
    }

    fn end(&mut self) -> Result<(), String> {
        self.ending.take().map_or(Ok(()), CleanupGuard::now)
    }
}

/// Implements `scripts/scale sweep`. After asking for confirmation, removes the instances and security groups of all runs in the region.
/// They are found by their tag.
pub(crate) fn sweep(options: &Ec2Options) -> Result<String, String> {
    let region = plan::region(options)?;
    let left = ending::left(&region)?;
    let groups = ending::groups_left(&region)?;
    if left.is_empty() && groups.is_empty() {
        return Ok(format!("no machine was left in {region}"));
    }
    println!(
        "machines and security groups in {region}, including those of runs still in progress:\n{left}\n{groups}"
    );
    if !options.yes {
        confirm("Remove them")?;
    }
    let ids = left.lines().filter_map(|line| line.split_whitespace().next().map(str::to_owned));
    let call = words(&format!("ec2 terminate-instances --region {region} --instance-ids"));
    if !left.is_empty() {
        aws::text(&call.into_iter().chain(ids).collect::<Vec<_>>())?;
    }
    for group in groups.split_whitespace() {
        // A group is in use until its instances have shut down.
        aws::retry_on("DependencyViolation", &firewall::delete_call(&region, group))?;
    }
    Ok("removed".to_owned())
}

/// A running instance and its addresses.
struct Instance {
    id: String,
    private_address: std::net::IpAddr,
    ssh_address: String,
}

/// Polls until all instances are running and have addresses.
fn running(plan: &Plan, ids: &[String], until: Instant) -> Result<Vec<Instance>, String> {
    loop {
        let answer = aws::json(&describe_instances(plan, ids));
        let all: Vec<Value> = match answer {
            Ok(answer) => answer.as_array().cloned().unwrap_or_default(),
            // The API is eventually consistent, so a new instance may not be visible yet.
            Err(why) if why.contains("InvalidInstanceID.NotFound") => Vec::new(),
            Err(why) => return Err(why),
        };
        if let Some(ended) =
            all.iter().find(|one| !matches!(one["State"]["Name"].as_str(), Some("pending" | "running")))
        {
            let (id, why) = (&ended["InstanceId"], &ended["StateReason"]["Message"]);
            return Err(format!("machine {id} terminated during startup: {why}"));
        }
        let found: Vec<Instance> = all.iter().filter_map(found).collect();
        if found.len() == ids.len() {
            return Ok(found);
        }
        if Instant::now() > until {
            return Err(format!("timed out with {} of {} machines running", found.len(), ids.len()));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn describe_instances(plan: &Plan, ids: &[String]) -> Vec<String> {
    let call = format!(
        "ec2 describe-instances --region {} --query Reservations[].Instances[] --instance-ids",
        plan.region
    );
    [words(&call).as_slice(), ids].concat()
}

fn found(machine: &Value) -> Option<Instance> {
    let private_address = text_of(machine, "PrivateIpAddress")?;
    let ssh_address = text_of(machine, "PublicIpAddress").unwrap_or_else(|| private_address.clone());
    let is_running = machine["State"]["Name"] == "running";
    let id = text_of(machine, "InstanceId")?;
    is_running.then_some(Instance { id, private_address: private_address.parse().ok()?, ssh_address })
}

fn text_of(value: &Value, field: &str) -> Option<String> {
    value[field].as_str().map(str::to_owned)
}

/// Returns Canonical's SSM parameter for the latest Ubuntu image with this machine's architecture.
fn ubuntu() -> String {
    let architecture = if std::env::consts::ARCH == "aarch64" { "arm64" } else { "amd64" };
    format!(
        "resolve:ssm:/aws/service/canonical/ubuntu/server/24.04/stable/current/{architecture}/hvm/ebs-gp3/ami-id"
    )
}

/// Generates an ssh key for this run, and writes a cloud-init file. That file authorizes the key, schedules the
/// shutdown and allows `perf` for ordinary users.
fn write_key(folder: &Path, minutes: u32) -> Result<(), String> {
    let describe_error = |error: std::io::Error| format!("{}: {error}", folder.display());
    std::fs::create_dir_all(folder).map_err(describe_error)?;
    let mut make = Command::new("ssh-keygen");
    make.args(["-q", "-t", "ed25519", "-N", "", "-C", "ringwise", "-f"]).arg(folder.join("key"));
    let made = make.output().map_err(|error| format!("ssh-keygen (openssh-client): {error}"))?;
    if !made.status.success() {
        return Err(format!("ssh-keygen: {}", String::from_utf8_lossy(&made.stderr).trim()));
    }
    let key = std::fs::read_to_string(folder.join("key.pub")).map_err(describe_error)?;
    let start = format!(
        "#cloud-config\nssh_authorized_keys:\n  - {}\nruncmd:\n  - shutdown -P +{minutes}\n  - sysctl kernel.perf_event_paranoid=1\n",
        key.trim()
    );
    std::fs::write(folder.join("user-data"), start).map_err(describe_error)
}

/// Asks for confirmation, and fails unless the user types `yes`.
fn confirm(what: &str) -> Result<(), String> {
    print!("{what}? Type yes: ");
    let _ = std::io::stdout().flush();
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).map_err(|error| error.to_string())?;
    match answer.trim() {
        "yes" => Ok(()),
        _ => Err("nothing was done, because the answer was not yes (--yes skips the question)".to_owned()),
    }
}
