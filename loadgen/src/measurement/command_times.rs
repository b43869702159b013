//! The response times and errors of each kind of request, in a load of arbitrary Redis commands.

use super::percentiles::histogram;
use hdrhistogram::Histogram;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A server's error message is truncated to this many bytes.
const REFUSAL_MAX: usize = 200;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CommandStatistics {
    /// One entry for each name of the load, in the same order.
    pub(crate) by_name: Vec<CommandTimes>,
    /// The number of commands sent that call a script or a function, including unmeasured ones.
    pub(crate) script_calls: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CommandTimes {
    /// The response times of measured requests in µs, including failed requests.
    #[serde(serialize_with = "write_counts", deserialize_with = "read_counts")]
    pub(crate) response: Histogram<u64>,
    pub(crate) errors: u64,
    /// The requests whose last reply was null.
    pub(crate) misses: u64,
    pub(crate) first_refusal: Option<String>,
}

impl CommandStatistics {
    pub(crate) fn new(names: usize) -> Self {
        let empty = CommandTimes { response: histogram(), errors: 0, misses: 0, first_refusal: None };
        Self { by_name: vec![empty; names], script_calls: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.script_calls += other.script_calls;
        for (sum, more) in self.by_name.iter_mut().zip(other.by_name) {
            sum.response.add(more.response).expect("all histograms have the same bounds");
            sum.errors += more.errors;
            sum.misses += more.misses;
            sum.first_refusal = sum.first_refusal.take().or(more.first_refusal);
        }
    }
}

impl CommandTimes {
    pub(crate) fn record_failure(&mut self, response_us: u64, refusal: Option<&[u8]>) {
        self.response.saturating_record(response_us);
        self.errors += 1;
        if let (None, Some(message)) = (&self.first_refusal, refusal) {
            let message = &message[..message.len().min(REFUSAL_MAX)];
            self.first_refusal = Some(String::from_utf8_lossy(message).into_owned());
        }
    }
}

fn write_counts<S: Serializer>(times: &Histogram<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    let counts = times.iter_recorded().map(|at| (at.value_iterated_to(), at.count_since_last_iteration()));
    serializer.collect_seq(counts)
}

fn read_counts<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Histogram<u64>, D::Error> {
    let mut times = histogram();
    for (value, count) in Vec::<(u64, u64)>::deserialize(deserializer)? {
        times.saturating_record_n(value, count);
    }
    Ok(times)
}
