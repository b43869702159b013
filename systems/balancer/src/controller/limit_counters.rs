//! Lists the limits that act below the proxy, in the runtime and the HTTP/2 layer. Only their metrics show that they were reached.

use super::problem_list::ProblemList;
use crate::problems::{Kind, Problem};
use machine::{Instant, Metrics, Ticket};

/// Identifies a collection of metrics for which no request waits.
pub(super) const COLLECTION: Ticket = Ticket(u64::MAX);

const COUNTERS: [(&str, &str); 4] = [
    (
        "reactor_address_limit_refused_total",
        "connections were closed because of --max-connections-per-address",
    ),
    ("reactor_tls_handshakes_evicted_total", "connections were closed because of --max-tls-handshakes"),
    ("reactor_buffer_resets_total", "clients were reset because of --buffer-memory"),
    ("balancer_http2_refused_total", "HTTP/2 requests were refused because of --buffer-memory"),
];

/// The values of [`COUNTERS`] that have been reported.
#[derive(Debug, Default)]
pub(super) struct LimitCounters([i64; COUNTERS.len()]);

impl LimitCounters {
    pub(super) fn report_increases(&mut self, cores: &[Metrics], list: &mut ProblemList, now: Instant) {
        for ((name, effect), reported) in COUNTERS.into_iter().zip(&mut self.0) {
            let count: i64 = cores.iter().map(|core| core.number(name)).sum();
            if count > *reported {
                *reported = count;
                let text = format!("{effect} ({count} since the start)");
                list.add_failure(Problem::new("", Kind::Request, effect, text), None, now);
            }
        }
    }
}
