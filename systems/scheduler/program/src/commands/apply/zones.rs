//! Chooses the time zone of the schedules that name none.

use super::super::crontab::machine_zone;
use super::super::{Server, item_path};
use reactor::ExitError;
use serde_json::Value;
use std::cell::LazyCell;

/// Gives a new schedule this machine's zone, as cron does. A stored schedule keeps its zone, so that it does not move when the file is
/// applied from another machine.
pub(super) fn add(server: &Server, name: &str, file: &mut Value) -> Result<(), ExitError> {
    let schedules = file["schedules"].as_object_mut().into_iter().flatten();
    let mut open = schedules.filter(|(_, schedule)| schedule["timezone"].is_null()).peekable();
    if open.peek().is_none() {
        return Ok(());
    }
    let stored = match server.get(&item_path("definitions", Some(name))?) {
        Err(error) if error.http_status == Some(404) => Value::Null,
        reply => reply?,
    };
    let own =
        LazyCell::new(|| machine_zone().map(|zone| if zone == "Etc/UTC" { "UTC".into() } else { zone }));
    for (name, schedule) in open {
        let zone = stored["schedules"][name]["timezone"].as_str().or_else(|| own.as_deref());
        let unknown = || {
            ExitError::misuse(format!(
                "this machine's time zone has no name; set the key \"timezone\" of the schedule {name}"
            ))
        };
        schedule["timezone"] = zone.ok_or_else(unknown)?.into();
    }
    Ok(())
}
