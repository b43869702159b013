//! The description of a replica's container, in the format of `POST /containers/create`.

use crate::config::Docker;
use machine::Signal;
use serde_json::{Value, json};

/// The settings that differ between the containers of one engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Template {
    /// Only the image, the port and the seccomp profile are read from these settings.
    pub(crate) docker: Docker,
    pub(crate) stop_signal: Signal,
    pub(crate) hostname: Box<str>,
    pub(crate) variables: Vec<(Box<str>, Box<str>)>,
}

/// Returns the description of a container in the network of `config`. `id` identifies the replica, and changes whenever the replica is
/// restarted.
pub(super) fn new(config: &Docker, template: &Template, id: u32) -> Value {
    let Docker { image, port, seccomp, .. } = &template.docker;
    let security: Vec<String> = seccomp.iter().map(|profile| format!("seccomp={profile}")).collect();
    let mut env = vec![
        format!("SERVER_ID={id}"),
        format!("RINGWISE_ID={id}"),
        format!("RINGWISE_PORT={port}"),
        "RINGWISE_LISTEN=0.0.0.0".to_owned(),
    ];
    env.extend(template.variables.iter().map(|(name, value)| format!("{name}={value}")));
    json!({
        "Image": image,
        "Hostname": template.hostname,
        "Env": env,
        "Labels": labels(config),
        "StopSignal": signal_name(template.stop_signal),
        "HostConfig": {
            "NetworkMode": config.network,
            "SecurityOpt": security,
            // io_uring locks memory, and the kernel sums locked memory over all containers of a user. With the usual
            // limit of 8 MiB, the third replica could not start. `IPC_LOCK` exempts a container from that limit.
            "CapAdd": ["IPC_LOCK"],
        },
    })
}

/// The labels of containers and their network.
pub(super) fn labels(config: &Docker) -> Value {
    json!({ &*config.label: config.network })
}

/// Returns the label filter that selects the balancer's containers.
pub(super) fn label_filter(config: &Docker) -> String {
    format!("{}={}", config.label, config.network)
}

const fn signal_name(signal: Signal) -> &'static str {
    match signal {
        Signal::Interrupt => "SIGINT",
        Signal::Terminate => "SIGTERM",
        Signal::Kill => "SIGKILL",
        Signal::HangUp => "SIGHUP",
        Signal::Stop => "SIGSTOP",
        Signal::Continue => "SIGCONT",
        Signal::User1 => "SIGUSR1",
        Signal::User2 => "SIGUSR2",
    }
}
