//! Derives the labels of a worker in application mode (see `apps`) from the tasks that its application has.

use super::config::{App, Config};
use super::zygote;
use crate::dispatch::protocol::ITEMS_MAX;
use crate::{apps, python};
use core::num::{NonZeroU16, NonZeroUsize};
use serde::Deserialize;
use serde_json::json;

/// The answer to [`App::description_request`].
#[derive(Deserialize)]
struct Description {
    name: String,
    tasks: Vec<String>,
}

/// The defaults that an application's settings have for the options of its worker.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct AppSettings {
    /// The queues of a worker without `--queues`.
    pub queues: Vec<String>,
    /// The number of slots.
    pub concurrency: Option<NonZeroU16>,
    /// The default of `--max-tasks-per-child`.
    pub max_tasks_per_child: Option<NonZeroUsize>,
}

impl App {
    /// Returns the settings in the zygote's description of the application. If the import has failed, [`App::labels`] reports why.
    #[must_use]
    pub fn settings(description: &str) -> AppSettings {
        serde_json::from_str(description).unwrap_or_default()
    }

    /// Returns the settings line with which the zygote imports the application, describes it on standard output, and exits.
    #[must_use]
    pub fn description_request(&self, config: &Config) -> String {
        let (app, pythonpath) = (&self.target, &config.python.path);
        format!(
            "{}\n",
            json!({ "app": app, "describe": true, "pythonpath": pythonpath, "modules": python::MODULES })
        )
    }

    /// Returns the labels of a worker that serves `queues`, given the zygote's description of the application. `None` stands for the tasks
    /// without a queue.
    ///
    /// # Errors
    /// Returns the reason if the import failed, or if the application has no tasks or too many.
    pub fn labels(description: &str, queues: &[Option<&str>]) -> Result<Vec<Box<str>>, String> {
        let Description { name, tasks } = serde_json::from_str(description).map_err(|_| {
            match zygote::parse_event(description.trim_end()) {
                Some(zygote::ZygoteEvent::Failed(why)) => why.into_string(),
                _ => "Python exited during the import".to_owned(),
            }
        })?;
        let mut labels = Vec::new();
        for &queue in queues {
            labels.extend(tasks.iter().map(|task| apps::label(&name, task, queue)));
        }
        match labels.len() {
            0 => Err("the application has no tasks: list their modules in App(include=[...])".to_owned()),
            1..=ITEMS_MAX => Ok(labels),
            _ => Err(format!("a worker may have {ITEMS_MAX} tasks, and each queue counts them again")),
        }
    }
}
