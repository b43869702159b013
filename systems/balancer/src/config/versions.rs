//! An application and its versions.
//!
//! A version records everything that determines which code a replica runs. The configuration file, a symbolic link or
//! an image tag may change later, but a rollback or the replacement of a crashed replica still starts the same code.
//! All other settings, such as timeouts, come from the current configuration.
//!
//! These types are stored on disk and passed on in hot upgrades, so their field names must not change.

use super::{Config, Docker, Driver, HealthCheck, Words, parse_address};
use crate::message::Message;
use crate::routing::Route;
use machine::WallTime;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The number of earlier versions that are kept for rollbacks.
const PREVIOUS_MAX: usize = 10;

/// Shares of requests are expressed in ten-thousandths, so this value means 100 %. A canary is a new version that gets only a
/// share of the requests.
pub(crate) const WHOLE_SHARE: u32 = 10_000;

/// One application, as the configuration describes it now.
#[derive(Clone, Debug)]
pub struct Application {
    /// A unique name of letters, digits, `-` and `_`.
    pub name: Box<str>,
    /// The requests that the application receives.
    pub route: Route,
    /// The application's configuration. Its server-wide fields are ignored.
    pub config: Arc<Config>,
    /// The ID to which the name of the Docker image refers, if it is known.
    pub image_id: Option<Box<str>>,
    /// If a deploy with these settings is impossible, the reason, such as a missing directory.
    pub problem: Option<Box<str>>,
    /// The value that was last passed to [`Host::save`](super::Host::save). The balancer adopts it only when it first sets up
    /// the application: at start-up, or in the reload that adds the application.
    pub saved: Option<History>,
}

impl Application {
    /// Creates an application without saved versions.
    #[must_use]
    pub fn new(name: &str, route: Route, config: Config) -> Self {
        Self { name: name.into(), route, config: config.into(), image_id: None, problem: None, saved: None }
    }

    pub(crate) fn lacks_replicas(&self) -> bool {
        self.config.lacks_replicas(&self.route)
    }

    /// Whether the application has neither replicas nor other processes, as one that only redirects or serves files.
    #[must_use]
    pub fn runs_nothing(&self) -> bool {
        let lifecycle = &self.config.lifecycle;
        self.config.rules.redirect_all_of(&self.route)
            || (self.lacks_replicas() && lifecycle.workers.is_empty() && lifecycle.release_command.is_none())
    }
}

/// The versions and the number of replicas of an application. A [`Host`](super::Host) stores this value in serialized form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    pub(crate) active: Version,
    pub(crate) canary: Option<Canary>,
    /// The versions that were active before, oldest first.
    pub(crate) previous: Vec<Version>,
    /// The highest version number so far, including failed deploys.
    pub(crate) last_number: u32,
    pub(crate) scale: Option<Scale>,
    /// Replaces the default number of replicas, until the configuration sets a number. Only a history that was stored without this field
    /// has a value, because its application has been running with a higher default.
    #[serde(default = "former_default_replicas")]
    pub(crate) kept_replicas: Option<usize>,
}

fn former_default_replicas() -> Option<usize> {
    Some(3)
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Canary {
    pub(crate) version: Version,
    /// The canary's share of the requests, where [`WHOLE_SHARE`] means all requests.
    pub(crate) share: u32,
}

impl Canary {
    pub(crate) fn percent(&self) -> f64 {
        f64::from(self.share) * 100.0 / f64::from(WHOLE_SHARE)
    }
}

/// The result of a scale operation. `replicas` overrides the configured number of replicas, which was `configured` at the time
/// of the operation. The override ends when the configured number changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Scale {
    pub(crate) replicas: usize,
    pub(crate) configured: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) number: u32,
    /// The time of the deploy, in Unix seconds.
    pub(crate) created_at: u64,
    pub(crate) code: Code,
    /// Each version has its own health check, because a new version may be checked at a path that the old one does not
    /// serve.
    pub(crate) health_check: HealthCheck,
    /// Set if the version was created while the application had a [problem](Application::problem), or if its release command failed. Such a version runs no replicas.
    #[serde(default)]
    pub(crate) is_incomplete: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pending_release: Option<PendingRelease>,
}

/// The release command of a first version, from its first start until it succeeds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PendingRelease {
    /// The command is recorded because the configuration may later describe another version, whose migrations must not run unattended.
    Repeated(Words),
    /// The command was aborted, or a later version has been released.
    Cancelled,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Code {
    source: Source,
    pub(crate) directory: Option<Box<str>>,
    variables: Vec<(Box<str>, Box<str>)>,
    has_tls: bool,
    #[serde(default)]
    has_http2: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<Box<str>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) workers: Vec<Words>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Source {
    Process { command: Vec<Box<str>>, ports: (u16, u16) },
    Container { docker: Docker, image_id: Option<Box<str>> },
    Addresses(Vec<String>),
}

impl History {
    /// Returns the history with which an application starts.
    pub(crate) fn at_start(app: &Application, now: WallTime) -> Self {
        match &app.saved {
            Some(saved) if saved.has_deploys() => saved.clone(),
            saved => Self {
                active: Version::new(1, app, now),
                canary: None,
                previous: Vec::new(),
                last_number: 1,
                scale: saved.as_ref().and_then(|saved| saved.scale),
                kept_replicas: saved.as_ref().and_then(|saved| saved.kept_replicas),
            },
        }
    }

    /// Whether a deploy has ever begun. Until the first deploy, the balancer ignores the saved version and creates version 1
    /// from the configuration each time it starts.
    #[must_use]
    pub fn has_deploys(&self) -> bool {
        self.last_number > 1
    }

    /// Returns the active version and the canary.
    pub(crate) fn serving(&self) -> impl Iterator<Item = &Version> {
        [&self.active].into_iter().chain(self.canary.as_ref().map(|canary| &canary.version))
    }

    /// Returns the message that lists the directories of the versions, if they have any.
    pub(crate) fn directories(&self, pool: u32) -> Option<Message> {
        let directory = |version: &Version| version.code.directory.as_deref().map(String::from);
        let serving: Vec<_> = self.serving().filter_map(directory).collect();
        let previous = self.previous.iter().rev().filter_map(directory).collect();
        (!serving.is_empty()).then_some(Message::Directories { pool, serving, previous })
    }

    /// Makes `version` the active version, and ends the canary. A version that has never run is not kept for rollbacks.
    pub(crate) fn activate(&mut self, version: Version) {
        self.canary = None;
        self.previous.push(core::mem::replace(&mut self.active, version));
        self.previous.retain(|version| !version.is_incomplete);
        if self.previous.len() > PREVIOUS_MAX {
            self.previous.remove(0);
        }
    }
}

impl Version {
    pub(crate) fn new(number: u32, app: &Application, now: WallTime) -> Self {
        let health_check = app.config.health.check.clone();
        Self {
            number,
            created_at: now.millis() / 1000,
            code: Code::of(app),
            health_check,
            is_incomplete: app.problem.is_some(),
            pending_release: None,
        }
    }

    /// Returns the release command that is repeated until it succeeds.
    pub(crate) fn repeated_release(&self) -> Option<&Words> {
        match self.pending_release.as_ref()? {
            PendingRelease::Repeated(command) => Some(command),
            PendingRelease::Cancelled => None,
        }
    }

    /// Returns false if there was nothing to cancel.
    pub(crate) fn cancel_release(&mut self) -> bool {
        let is_repeated = self.repeated_release().is_some();
        if is_repeated {
            self.pending_release = Some(PendingRelease::Cancelled);
        }
        is_repeated
    }

    /// Whether the configured code or health check differs from this version's.
    pub(crate) fn differs_from(&self, app: &Application) -> bool {
        self.code != Code::of(app) || self.health_check != app.config.health.check
    }

    /// Updates this version with the configured health check and the addresses of externally managed replicas, because these can change
    /// without starting a process. Does nothing if any other part of the version's `Code`, such as the command, differs from the
    /// configuration.
    pub(crate) fn follow(&mut self, app: &Application) {
        let code = Code::of(app);
        if code == self.code
            || (code.is_static()
                && self.code.is_static()
                && code.has_tls == self.code.has_tls
                && code.has_http2 == self.code.has_http2)
        {
            self.code = code;
            self.health_check = app.config.health.check.clone();
        }
    }

    /// Returns a copy of `current`, overwritten with the settings that this version has recorded.
    pub(crate) fn applied_to(&self, current: &Config) -> Config {
        let mut config = current.clone();
        config.replicas.driver = self.code.driver(&current.replicas.driver);
        config.health.check = self.health_check.clone();
        config.replicas.directory = self.code.directory.clone();
        config.replicas.variables = self.code.variables.clone();
        config.replicas.has_tls = self.code.has_tls;
        config.replicas.has_http2 = self.code.has_http2;
        config.lifecycle.user.clone_from(&self.code.user);
        if let Some((directory, user)) = current.lifecycle.user_sockets.as_ref().zip(self.code.user.as_ref())
        {
            config.replicas.socket_directory = Some(format!("{directory}/{user}").into());
        }
        config
    }
}

impl Code {
    fn of(app: &Application) -> Self {
        let config = &app.config;
        let source = match config.replicas.driver.clone() {
            Driver::Process { command, ports } => Source::Process { command, ports },
            Driver::Docker(docker) => Source::Container { docker, image_id: app.image_id.clone() },
            Driver::Static(addresses) => {
                Source::Addresses(addresses.iter().map(ToString::to_string).collect())
            }
        };
        Self {
            source,
            directory: config.replicas.directory.clone(),
            variables: config.replicas.variables.clone(),
            has_tls: config.replicas.has_tls,
            has_http2: config.replicas.has_http2,
            user: config.lifecycle.user.clone(),
            workers: config.lifecycle.workers.clone(),
        }
    }

    /// Returns the driver that runs this code. The port range and the Docker Engine are properties of the machine rather than
    /// of a version, so they are taken from `current` if it is the same kind of driver.
    fn driver(&self, current: &Driver) -> Driver {
        match (&self.source, current) {
            (Source::Process { command, .. }, Driver::Process { ports, .. })
            | (Source::Process { command, ports }, _) => {
                Driver::Process { command: command.clone(), ports: *ports }
            }
            (Source::Container { docker, image_id }, _) => {
                let engine = if let Driver::Docker(current) = current { current } else { docker };
                Driver::Docker(Docker {
                    image: image_id.as_ref().unwrap_or(&docker.image).clone(),
                    port: docker.port,
                    seccomp: docker.seccomp.clone(),
                    ..engine.clone()
                })
            }
            (Source::Addresses(addresses), _) => {
                Driver::Static(addresses.iter().map(|text| parse_address(text)).collect())
            }
        }
    }

    pub(crate) fn lacks_replicas(&self) -> bool {
        matches!(&self.source, Source::Process { command, .. } if command.is_empty())
    }

    pub(crate) fn is_static(&self) -> bool {
        matches!(self.source, Source::Addresses(_))
    }

    /// Returns the command, the image or the addresses.
    pub(crate) fn description(&self) -> String {
        match &self.source {
            Source::Process { command, .. } => command.join(" "),
            Source::Container { docker, .. } => docker.image.to_string(),
            Source::Addresses(addresses) => addresses.join(", "),
        }
    }
}
