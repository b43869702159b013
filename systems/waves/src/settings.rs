//! The settings of tasks and balancing, and the file `config.json` that holds them.

use crate::topology::file::{FileError, parse};
use core::time::Duration;

/// How long tasks take, and when they are moved.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Settings {
    /// The CPU utilization, in per cent, at or above which tasks are moved away from a unit.
    pub max_cpu: f64,
    /// How long a task takes.
    pub task_time: Duration,
    /// The interval between rebalancing rounds. Zero disables rebalancing.
    pub rebalance_interval: Duration,
}

impl Default for Settings {
    /// Returns a `max_cpu` of 75 %, a `task_time` of 10 s and a `rebalance_interval` of 5 s.
    fn default() -> Self {
        Self { max_cpu: 75.0, task_time: Duration::from_secs(10), rebalance_interval: Duration::from_secs(5) }
    }
}

/// The maximum value of a duration setting, in seconds (one day).
const SECONDS_MAX: f64 = 86_400.0;

/// Parses `config.json`. Missing settings get their defaults.
///
/// # Errors
/// Returns a [`FileError`] for invalid JSON, an unknown setting or a value out of range.
pub fn read(text: &str) -> Result<Settings, FileError> {
    let value = parse(text)?;
    let object = value
        .as_object()
        .ok_or_else(|| FileError::InvalidValue("the configuration must be a JSON object".into()))?;
    let mut settings = Settings::default();
    for (key, value) in object {
        let number = |max: f64| {
            value.as_f64().filter(|number| (0.0..=max).contains(number)).ok_or_else(|| {
                FileError::InvalidValue(format!("{key} must be a number from 0 to {max}, not {value}"))
            })
        };
        match &**key {
            "max_cpu" => settings.max_cpu = number(10_000.0)?,
            "task_time" => settings.task_time = Duration::from_secs_f64(number(SECONDS_MAX)?),
            "rebalance_interval" => {
                settings.rebalance_interval = Duration::from_secs_f64(number(SECONDS_MAX)?)
            }
            _ => return Err(FileError::InvalidValue(format!("there is no setting {key:?}"))),
        }
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_settings_and_invalid_values_are_rejected() {
        let found = read(r#"{"max_cpu":75,"task_time":10,"rebalance_interval":5}"#);
        assert_eq!(found, Ok(Settings::default()));
        assert_eq!(read("{}"), Ok(Settings::default()));
        for wrong in
            ["[]", r#"{"max_cpu":-1}"#, r#"{"task_time":"x"}"#, r#"{"tusk_time":1}"#, r#"{"task_time":1e99}"#]
        {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
