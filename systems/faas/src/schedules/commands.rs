//! The requests about schedules, and their rules. A store reads the rows of [`Command::selection`], and applies the [`Decision`].

use super::rows::{PAGE_MAX, Row, Selection, Write};
use super::{BODY_MAX, BYTES_MAX, Fields, Record, Times, Timing, WITHDRAWN_TTL_MS, occurrence_id, to_json};
use crate::api::responses::{ok, refusal};
use crate::api::validation;
use crate::message::Response;
use crate::uuid::Uuid;
use serde::{Deserialize, Serialize};
use serde_json::json;

const NEEDS_TIMEZONE: &str = "a cron expression needs a timezone, such as Europe/Berlin or UTC, because the service does not know that of the application";

/// A request about the schedules of one application.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Command {
    pub app: String,
    /// The schedule's name. It is empty in a request for a page.
    pub name: String,
    pub action: Action,
}

/// The first five actions are those of clients. Workers send the others, and get [`Records`] in response.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    /// Lists the schedules that have changed after this revision.
    List {
        after: u64,
    },
    Get,
    /// Replaces all edits, or creates the schedule.
    Put(Fields),
    /// Changes some edits. `null` removes one.
    Patch(Fields),
    Delete,
    /// Like `List`.
    ReadPage {
        after: u64,
    },
    Read,
    /// The worker's code has the schedule. If it is new or has other times, it occurs only after `started_ms`. The worker may
    /// have handled occurrences up to `handled_ms` through a service that stores no schedules.
    Declare {
        fields: Fields,
        started_ms: u64,
        handled_ms: u64,
    },
    /// The worker's code lacks the schedule.
    Withdraw,
    /// The worker has submitted or skipped an occurrence.
    Advance {
        at_ms: u64,
        is_submitted: bool,
    },
}

/// The response to a worker. A schedule that does not exist has no record.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Records {
    pub records: Vec<(String, Option<Record>)>,
    /// For a page, the revision after which to continue.
    pub next: u64,
    pub has_more: bool,
}

/// The response, which must be sent only once the write is durable.
#[derive(Debug)]
pub(crate) struct Decision {
    pub write: Option<Write>,
    pub response: Response,
}

/// The response to a write that the store has refused at `BYTES_MAX`.
pub(crate) fn no_room() -> Response {
    refusal(507, &format!("the schedules have reached their limit of {BYTES_MAX} bytes: delete some"))
}

impl Command {
    pub(crate) fn selection(&self) -> Selection<'_> {
        match self.action {
            Action::List { after } | Action::ReadPage { after } => Selection::After(after),
            _ => Selection::One(&self.name),
        }
    }

    pub(crate) fn decide(&self, rows: &[Row], now_ms: u64) -> Decision {
        let decision = match self.selection() {
            Selection::After(after) => {
                self.page(rows, after, now_ms).map(|response| Decision { write: None, response })
            }
            Selection::One(_) => self.decide_one(rows.first(), now_ms),
        };
        decision.unwrap_or_else(|response| Decision { write: None, response })
    }

    fn page(&self, rows: &[Row], after: u64, now_ms: u64) -> Result<Response, Response> {
        let (next, has_more) = (rows.last().map_or(after, |row| row.revision), rows.len() == PAGE_MAX);
        let records = rows.iter().map(|row| Ok((row.name.clone(), Some(parse(row)?))));
        let records: Vec<_> = records.collect::<Result<_, Response>>()?;
        if matches!(self.action, Action::ReadPage { .. }) {
            return Ok(ok(to_json(&Records { records, next, has_more })));
        }
        let shown = |(name, record): &(String, Option<Record>)| {
            Some(self.view(name, visible(record.as_ref())?, now_ms))
        };
        let schedules = to_json(&records.iter().filter_map(shown).collect::<Vec<_>>());
        Ok(ok(format!(r#"{{"schedules":{schedules},"next":{next},"has_more":{has_more}}}"#)))
    }

    fn decide_one(&self, row: Option<&Row>, now_ms: u64) -> Result<Decision, Response> {
        let new = self.apply(row.map(parse).transpose()?, now_ms)?;
        let (old_text, text) =
            (row.map_or("", |row| &row.text), new.as_ref().map(to_json).unwrap_or_default());
        let is_edit = matches!(self.action, Action::Put(_) | Action::Patch(_));
        let body = match (&self.action, new) {
            (Action::Get | Action::Put(_) | Action::Patch(_), Some(new)) => {
                to_json(&self.view(&self.name, &new, now_ms))
            }
            (Action::Delete, _) => json!({ "name": self.name }).to_string(),
            (_, new) => to_json(&Records { records: vec![(self.name.clone(), new)], ..Records::default() }),
        };
        let (revision, is_limited) =
            (row.map_or(0, |row| row.revision), is_edit && text.len() > old_text.len());
        let is_changed = text != old_text && !matches!(self.action, Action::Get | Action::Read);
        Ok(Decision { write: is_changed.then_some(Write { revision, text, is_limited }), response: ok(body) })
    }

    /// Returns the schedule after the action.
    fn apply(&self, old: Option<Record>, now_ms: u64) -> Result<Option<Record>, Response> {
        let unknown =
            || refusal(404, &format!("the application {} has no schedule {:?}", self.app, self.name));
        let shown = visible(old.as_ref());
        Ok(match &self.action {
            Action::List { .. } | Action::ReadPage { .. } | Action::Read => old,
            Action::Get => Some(shown.ok_or_else(unknown)?.clone()),
            Action::Put(fields) => {
                let cleared = Record { edits: Fields::new(), ..shown.cloned().unwrap_or_default() };
                Some(self.edit(shown, cleared, fields, now_ms)?)
            }
            Action::Patch(fields) => {
                Some(self.edit(shown, shown.ok_or_else(unknown)?.clone(), fields, now_ms)?)
            }
            Action::Delete if shown.ok_or_else(unknown)?.declared.is_some() => {
                return Err(refusal(
                    409,
                    "the schedule is in the application's code: disable it, or remove it there",
                ));
            }
            Action::Delete => None,
            Action::Declare { fields, started_ms, handled_ms } => {
                let kept = old.clone().unwrap_or_default();
                let handled_ms = kept.handled_ms.max(*handled_ms);
                let new = Record { declared: Some(fields.clone()), withdrawn_ms: None, handled_ms, ..kept };
                Some(restarted(shown, new, *started_ms, now_ms))
            }
            Action::Withdraw => old.and_then(|old| match old.withdrawn_ms {
                Some(at_ms) => (now_ms < at_ms.saturating_add(WITHDRAWN_TTL_MS)).then_some(old),
                None => Some(Record { withdrawn_ms: old.declared.is_some().then_some(now_ms), ..old }),
            }),
            Action::Advance { at_ms, is_submitted } => old.map(|old| {
                if times_of(&old).is_some_and(|times| times.was_moved_before(*at_ms)) {
                    return old;
                }
                let is_latest = old.handled_by(now_ms) < Some(*at_ms) || old.last_run_ms < Some(*at_ms);
                let last_run_ms = if *is_submitted && is_latest { Some(*at_ms) } else { old.last_run_ms };
                Record { handled_ms: old.handled_by(now_ms).unwrap_or(0).max(*at_ms), last_run_ms, ..old }
            }),
        })
    }

    fn edit(
        &self,
        old: Option<&Record>,
        mut new: Record,
        fields: &Fields,
        now_ms: u64,
    ) -> Result<Record, Response> {
        new.edits.extend(fields.clone());
        new.edits.retain(|_, value| !value.is_null());
        if to_json(&new.edits).len() > BODY_MAX {
            return Err(refusal(413, &format!("the fields of a schedule may have at most {BODY_MAX} bytes")));
        }
        let invalid = |why: String| refusal(422, &format!("the schedule is invalid: {why}"));
        let definition = new.definition().map_err(invalid)?;
        definition.timing().parse().and(new.edited_arguments(new.declared.as_ref())).map_err(invalid)?;
        // Only the workers know the application's zone. A stored schedule without a zone can still be paused.
        let sets_times = fields.contains_key("schedule") || fields.contains_key("timezone");
        if sets_times && definition.lacks_timezone() {
            return Err(invalid(NEEDS_TIMEZONE.into()));
        }
        let registration = json!({ "app": self.app, "name": definition.task, "queue": definition.queue });
        validation::app_function(registration.to_string().as_bytes())?;
        let call = json!({ "function_id": Uuid(0).to_string(), "payload": "", "priority": definition.priority, "expires_s": definition.expire_seconds });
        validation::execute(call.to_string().as_bytes())?;
        let (before, after) = (old.and_then(timing_of), timing_of(&new));
        // The start of a recurring schedule is no new occurrence when that schedule becomes one-off.
        let keeps_start = Option::zip(before.as_ref(), after.as_ref())
            .is_some_and(|(before, after)| !before.is_one_off && before.starts_ms == after.starts_ms);
        if before != after
            && !keeps_start
            && let Some(at_ms) = times_of(&new).and_then(|times| times.only_occurrence())
        {
            // A one-off schedule runs at any time that a client sets, unless it has just run at that time.
            new.handled_ms = if new.last_run_ms == Some(at_ms) { at_ms } else { 0 };
        }
        Ok(restarted(old, new, now_ms, now_ms))
    }

    /// Returns a schedule as clients see it.
    fn view(&self, name: &str, record: &Record, now_ms: u64) -> Fields {
        let seconds = |at_ms: u64| at_ms as f64 / 1000.0;
        let next_ms = times_of(record)
            .and_then(|times| times.upcoming(record.handled_by(now_ms).unwrap_or(now_ms), now_ms));
        let last_id = record.last_run_ms.map(|at_ms| occurrence_id(&self.app, name, at_ms).to_string());
        let mut view =
            Fields::from_iter([("enabled".into(), true.into()), ("timezone".into(), "UTC".into())]);
        view.extend(record.fields_over(record.declared.as_ref()));
        let state = [
            ("name", json!(name)),
            ("in_code", json!(record.declared.is_some())),
            ("edited", json!(record.edits.keys().collect::<Vec<_>>())),
            ("next_run_at", json!(next_ms.map(seconds))),
            ("last_run_at", json!(record.last_run_ms.map(seconds))),
            ("last_task_id", json!(last_id)),
        ];
        view.extend(state.map(|(field, value)| (field.to_owned(), value)));
        view
    }
}

fn parse(row: &Row) -> Result<Record, Response> {
    serde_json::from_str(&row.text)
        .map_err(|error| refusal(500, &format!("the stored schedule {:?} is unreadable: {error}", row.name)))
}

fn visible(record: Option<&Record>) -> Option<&Record> {
    record.filter(|record| record.withdrawn_ms.is_none())
}

fn timing_of(record: &Record) -> Option<Timing> {
    record.definition().ok().map(|definition| definition.timing())
}

fn times_of(record: &Record) -> Option<Times> {
    timing_of(record)?.parse().ok()
}

/// Keeps a schedule that is new, enabled again or moved from catching up on the times before `since_ms`. A one-off schedule is exempt,
/// because its only occurrence would otherwise be lost.
fn restarted(old: Option<&Record>, mut new: Record, since_ms: u64, now_ms: u64) -> Record {
    let timing = timing_of(&new);
    if timing != old.and_then(timing_of) && !timing.is_some_and(|timing| timing.is_one_off) {
        new.handled_ms = new.handled_by(now_ms).unwrap_or(0).max(since_ms);
    }
    new
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    const HOUR_MS: u64 = 3_600_000;

    /// One schedule in a store. Times are in hours.
    #[derive(Default)]
    struct Stored(Vec<Row>);

    impl Stored {
        fn run(&mut self, hour: u64, action: &Value) -> (u16, Value) {
            let action = Action::deserialize(action).expect("the action is valid");
            let command = Command { app: "shop".into(), name: "report".into(), action };
            let Decision { write, response } = command.decide(&self.0, hour * HOUR_MS);
            if let Some(Write { revision, text, .. }) = write {
                self.0 = Vec::from_iter((!text.is_empty()).then_some(Row {
                    name: command.name,
                    revision: revision + 1,
                    text,
                }));
            }
            (response.status, serde_json::from_slice(&response.body).expect("the response is JSON"))
        }

        fn deploy(&mut self, hour: u64, cron: &str) {
            let fields = json!({ "task": "report", "schedule": cron });
            self.run(
                hour,
                &json!({ "declare": { "fields": fields, "started_ms": hour * HOUR_MS, "handled_ms": 0 } }),
            );
        }

        fn next_hour(&mut self, hour: u64) -> Option<f64> {
            Some(self.run(hour, &json!("get")).1["next_run_at"].as_f64()? / 3600.0)
        }
    }

    #[test]
    fn only_an_unchanged_schedule_catches_up() {
        let mut stored = Stored::default();
        stored.deploy(4, "0 3 * * *");
        assert_eq!(stored.next_hour(4), Some(27.0));
        stored.deploy(100, "0 3 * * *");
        assert_eq!(stored.next_hour(100), Some(99.0));
        stored.deploy(100, "0 2 * * *");
        assert_eq!(stored.next_hour(100), Some(122.0));
        stored.run(101, &json!("withdraw"));
        assert_eq!(stored.run(101, &json!("get")).0, 404);
        stored.deploy(123, "0 2 * * *");
        assert_eq!(stored.next_hour(123), Some(146.0));
    }

    #[test]
    fn edits_outlast_a_deployment_and_a_rollback_but_not_a_week_without_the_schedule() {
        let mut stored = Stored::default();
        stored.deploy(0, "0 3 * * *");
        stored.run(1, &json!({ "patch": { "enabled": false } }));
        for (hour, expected) in [(2, None), (300, Some(315.0))] {
            stored.run(2, &json!("withdraw"));
            stored.run(hour, &json!("withdraw"));
            stored.deploy(hour, "0 3 * * *");
            assert_eq!(stored.next_hour(hour), expected);
        }
    }

    #[test]
    fn time_from_a_wrong_clock_stops_no_schedule() {
        let mut stored = Stored::default();
        stored.deploy(0, "0 3 * * *");
        for hour in [9999, 3] {
            stored.run(3, &json!({ "advance": { "at_ms": hour * HOUR_MS, "is_submitted": true } }));
            assert_eq!(stored.next_hour(3), Some(27.0));
        }
        assert_eq!(stored.run(3, &json!("get")).1["last_run_at"], 3.0 * 3600.0);
    }

    #[test]
    fn one_off_schedule_runs_once_at_each_time_that_it_is_given() {
        let mut stored = Stored::default();
        let advance = |hour: u64| json!({ "advance": { "at_ms": hour * HOUR_MS, "is_submitted": true } });
        for (hour, previous) in [(5, 5), (2, 5), (7, 2)] {
            stored.run(9, &json!({ "put": { "task": "report", "one_off": true, "starts_at": hour * 3600 } }));
            if previous != hour {
                stored.run(9, &advance(previous));
            }
            assert_eq!(stored.next_hour(9), Some(hour as f64));
            stored.run(9, &advance(hour));
            for is_enabled in [false, true] {
                stored.run(9, &json!({ "patch": { "enabled": is_enabled } }));
                assert_eq!(stored.next_hour(9), None);
            }
        }
    }

    #[test]
    fn arguments_that_only_the_code_has_cannot_be_edited_in_part() {
        let mut stored = Stored::default();
        stored.deploy(0, "0 3 * * *");
        assert_eq!(stored.run(0, &json!({ "patch": { "args": [1] } })).0, 422);
        assert_eq!(stored.run(0, &json!({ "patch": { "args": [1], "kwargs": {} } })).0, 200);
    }
}
