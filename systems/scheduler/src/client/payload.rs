//! A payload: a sample job that the scheduler's web page generates so that users can try the cluster.

use crate::job::JobId;
use machine::Rng;

/// The name of every payload's job.
pub(super) const NAME: &str = "payload";

/// The job's time limit in seconds, which is twice its longest sleep.
const TIMEOUT_S: u64 = 120;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Payload {
    /// The Idempotency-Key under which the payload is submitted.
    pub(super) key: String,
    pub(super) program: String,
}

impl Payload {
    /// Generates a payload whose program sleeps for 10 to 60 seconds, and then prints the sum of two numbers.
    pub(super) fn generate(rng: &mut Rng) -> Self {
        let seconds = rng.between(10, 60);
        let (one, other) = (rng.below(1000), rng.below(1000));
        let program = format!("import time\n\ntime.sleep({seconds})\nprint({one} + {other})\n");
        let key = format!("payload-{:016x}{:016x}", rng.next_u64(), rng.next_u64());
        Self { key, program }
    }

    /// Returns the ID that the payload's job will have.
    pub(super) fn id(&self) -> String {
        JobId::from_key(&self.key).to_string()
    }

    pub(super) fn to_json(&self) -> Vec<u8> {
        serde_json::json!({"name": NAME, "program": self.program, "timeout_s": TIMEOUT_S})
            .to_string()
            .into_bytes()
    }
}
