//! The schedules in the code of a worker's application, and the requests that submit an occurrence.

use crate::api::validation::{self, ValidationError};
use crate::base64;
use crate::schedules::{Definition, Fields, NAME_MAX, Record, Timing};
use crate::uuid::Uuid;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The queue in which Celery puts the tasks that name none.
pub const DEFAULT_QUEUE: &str = "celery";

/// The part of the zygote's description of an application that `app_periodic.py` of the client has written.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Schedules {
    #[serde(rename = "name")]
    pub(super) app: String,
    #[serde(rename = "periodic")]
    pub(super) declared: Vec<Declared>,
    /// The request for each task, without arguments.
    requests: BTreeMap<String, TaskRequest>,
}

/// A schedule in the code.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Declared {
    pub name: String,
    /// A cron expression, or an interval in seconds.
    schedule: Value,
    timezone: String,
    /// The zone of the application's settings, if `timezone` is only the default of release 0.1.6.
    settings_timezone: Option<String>,
    /// Further fields of a `Definition`.
    #[serde(default)]
    fields: Fields,
    #[serde(flatten)]
    request: TaskRequest,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct TaskRequest {
    /// The body of `POST /app/register_function`.
    pub registration: String,
    /// The body of `POST /app/execute_function`, without the IDs.
    call: Map<String, Value>,
    /// The headers that the payload of `call` contains.
    #[serde(default)]
    headers: Map<String, Value>,
}

impl Schedules {
    /// Reads the zygote's description of an application.
    ///
    /// # Errors
    /// Returns the reason if a schedule is invalid or does not occur after `now_ms`, or if the service would refuse its options.
    pub fn parse(description: &str, now_ms: u64) -> Result<Self, String> {
        let mut parsed: Self = serde_json::from_str(description)
            .map_err(|error| format!("the periodic tasks are invalid: {error}"))?;
        for declared in &mut parsed.declared {
            declared
                .complete(now_ms)
                .map_err(|why| format!("the periodic task {:?}: {why}", declared.name))?;
        }
        Ok(parsed)
    }

    /// Returns the request for an occurrence of a schedule, which is `declared` if the worker's code has it.
    pub(super) fn request(
        &self,
        name: &str,
        declared: Option<&Declared>,
        record: &Record,
    ) -> Result<TaskRequest, String> {
        let fields = declared.map(Declared::fields);
        let Definition { task, queue, priority, expire_seconds, .. } = record.definition_over(fields)?;
        let mut request = match declared {
            Some(declared) if declared.task() == task => declared.request.clone(),
            _ => self.requests.get(&task).ok_or_else(|| format!("this worker has no task {task:?}"))?.clone(),
        };
        if let Some([args, kwargs]) = record.edited_arguments(fields)? {
            request.headers.insert("periodic_task_name".into(), name.into());
            request.call.insert("payload".into(), pickled_json(&args, &kwargs, &request.headers).into());
        }
        request.call.extend(priority.map(|priority| ("priority".into(), priority.into())));
        request.call.extend(expire_seconds.map(|seconds| ("expires_s".into(), seconds.into())));
        if let Some(queue) = queue {
            let mut registration: Map<String, Value> =
                serde_json::from_str(&request.registration).unwrap_or_default();
            registration.insert("queue".into(), (queue != DEFAULT_QUEUE).then_some(queue).into());
            request.registration = Value::Object(registration).to_string();
        }
        Ok(request)
    }
}

impl Declared {
    pub(super) fn fields(&self) -> &Fields {
        &self.fields
    }

    fn task(&self) -> String {
        let registration: Value = serde_json::from_str(&self.request.registration).unwrap_or_default();
        registration["name"].as_str().unwrap_or_default().to_owned()
    }

    /// Adds the required fields to `fields`, and checks the schedule.
    fn complete(&mut self, now_ms: u64) -> Result<(), String> {
        if self.name.len() > NAME_MAX {
            return Err(format!("a name may have at most {NAME_MAX} bytes"));
        }
        let required = [
            ("task", json!(self.task())),
            ("schedule", json!(&self.schedule)),
            ("timezone", json!(&self.timezone)),
        ];
        self.fields.extend(required.map(|(name, value)| (name.to_owned(), value)));
        let timing = Definition::parse(&self.fields)?.timing();
        if timing.parse()?.next_after(now_ms).is_none() && timing.expires_ms.is_none() && !timing.is_one_off {
            return Err(format!("{} matches no time in the future", self.schedule));
        }
        if let Some(zone) = &self.settings_timezone
            && is_moved_by(&timing, zone, now_ms)?
        {
            return Err(format!(
                "the settings have the time zone {zone}, but a cron expression without a zone has so far run in UTC: pass \
                 timezone=\"{zone}\" or timezone=\"UTC\" to add_periodic_task() or App()"
            ));
        }
        let refused = |error: ValidationError| format!("an option is invalid: {}", error.0);
        validation::app_function(self.request.registration.as_bytes()).map_err(refused)?;
        validation::execute(self.request.clone().call(Uuid(0), Uuid(0)).as_bytes()).map(drop).map_err(refused)
    }
}

impl TaskRequest {
    pub(super) fn can_expire(&self) -> bool {
        self.call.get("expires_s").is_some_and(Value::is_number)
    }

    /// Returns the body of the request that submits an occurrence.
    pub(super) fn call(mut self, function: Uuid, task: Uuid) -> String {
        self.call.insert("function_id".into(), function.to_string().into());
        self.call.insert("task_id".into(), task.to_string().into());
        Value::Object(self.call).to_string()
    }
}

/// Whether a schedule has other times in `zone`. The samples are 25 hours apart, so they meet every hour, weekday and season.
fn is_moved_by(timing: &Timing, zone: &str, now_ms: u64) -> Result<bool, String> {
    let (before, after) = (timing.parse()?, Timing { timezone: zone.into(), ..timing.clone() }.parse()?);
    let mut samples = (0..366).map(|step| now_ms + step * 25 * 3_600_000);
    Ok(samples.any(|at_ms| before.next_after(at_ms) != after.next_after(at_ms)))
}

/// Returns, as base64, a pickle that decodes the arguments with `json.loads`. It has the form that the client's `app_payload.py` describes.
fn pickled_json(args: &str, kwargs: &str, headers: &Map<String, Value>) -> String {
    let loads = |text: &str| {
        [b"cjson\nloads\nX", &(text.len() as u32).to_le_bytes()[..], text.as_bytes(), b"\x85R"].concat()
    };
    let attributes = json!({ "headers": headers }).to_string();
    let args = [&b"cbuiltins\ntuple\n"[..], &loads(args), b"\x85R"].concat();
    let kwargs =
        [&b"ccollections\nOrderedDict\n"[..], &loads(kwargs), b"\x85R", &loads(&attributes), b"b"].concat();
    let pickle = [&b"\x80\x03"[..], &args, &kwargs, b"\x86."].concat();
    let mut text = Vec::new();
    base64::encode(&pickle, &mut text);
    String::from_utf8(text).expect("base64 is ASCII")
}
