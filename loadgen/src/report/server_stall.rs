//! Finds stalls of the server that the percentiles of a closed loop hide.
//!
//! A closed loop sends nothing while it waits for its replies. Even a server that is frozen for half of the run therefore delays only a
//! few requests, and the p99 looks normal (coordinated omission). Those few requests fill a large part of the run's *time*, however, and
//! this module measures that part.

use crate::measurement::{Arrivals, Statistics};
use crate::options::{format_count, format_micros};
use crate::plan::Load;
use hdrhistogram::Histogram;
use std::time::Duration;

/// A request has waited for a stall only if it took more than this many times the usual time.
const USUAL_FACTOR: u64 = 5;
/// If other replies kept arriving, the request must also have taken longer than this, because some pages of a site may always be slow.
const PARTIAL_STALL_MIN: Duration = Duration::from_secs(1);
/// Stalls make a run invalid if they fill more than this fraction of it. At a fixed rate, they would then have raised the p99.
const SHARE_MAX: f64 = 0.01;

/// Returns the reason why the run is invalid, if its percentiles hide stalls of the server.
pub(super) fn hidden_stall(load: &Load, stats: &Statistics) -> Option<String> {
    // A run with a schedule counts every request that became due during a stall.
    if load.rate.is_some() || stats.offered.is_some() {
        return None;
    }
    let times = &stats.latencies.undelayed;
    let seconds = stats.measured?.as_secs_f64();
    // If all replies have paused, the p99 of a slow server may itself be the stall, which the lower percentiles still hide.
    let has_paused = stats.arrived.silence.as_secs_f64() > seconds * SHARE_MAX;
    let (usual, stall_min) = if has_paused { (0.5, Arrivals::PAUSE_MIN) } else { (0.99, PARTIAL_STALL_MIN) };
    let normal_max_us = (stall_min.as_micros() as u64).max(USUAL_FACTOR * times.value_at_quantile(usual));
    let (requests, waited) = longer_than(normal_max_us, times);
    // A long stall of loadgen itself means that the whole machine was frozen, which the verdict reports.
    let (_, frozen) = longer_than(normal_max_us, &stats.latencies.hiccup);
    let in_flight = (stats.connections as f64 * f64::from(load.pipeline)).max(1.0);
    let share = (waited / in_flight - frozen.min(stats.stalled.as_secs_f64())) / seconds;
    (share > SHARE_MAX).then(|| {
        format!(
            "server stalled: {} of {} requests took up to {}, and filled about {:.0} % of the run. A closed loop \
             sends nothing while it waits, so its percentiles hide this. Use --rate to measure the latency that users would see",
            format_count(requests),
            format_count(times.len()),
            format_micros(times.max()),
            share.min(1.0) * 100.0,
        )
    })
}

/// Returns how many of the times exceed `limit_us`, and their sum in seconds.
fn longer_than(limit_us: u64, times: &Histogram<u64>) -> (u64, f64) {
    let (mut count, mut sum_us) = (0, 0.0);
    for long in times.iter_recorded().filter(|each| each.value_iterated_to() > limit_us) {
        count += long.count_at_value();
        sum_us += long.count_at_value() as f64 * long.value_iterated_to() as f64;
    }
    (count, sum_us / 1e6)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::RunPlan;
    use machine::Instant;

    /// Checks a run of ten seconds on 50 connections. `times` has pairs of a time in ms and a number of requests.
    #[track_caller]
    fn check(
        options: &str,
        times: &[(u64, u64)],
        (silence_ms, own_stall_seconds): (u64, u64),
        expected: Option<&str>,
    ) {
        let plan =
            RunPlan::from_command_line(&format!("resp://127.0.0.1:6379 --warm-up 0s {options}")).unwrap();
        let mut stats = Statistics {
            connections: 50,
            measured: Some(Duration::from_secs(10)),
            stalled: Duration::from_secs(own_stall_seconds),
            ..Statistics::default()
        };
        for at_ms in [0, silence_ms] {
            stats.arrived.record_reply(Instant::ZERO + Duration::from_millis(at_ms));
        }
        for (ms, requests) in times {
            stats.latencies.undelayed.saturating_record_n(ms * 1000, *requests);
        }
        stats.latencies.hiccup.saturating_record(own_stall_seconds * 1_000_000);
        let reason = hidden_stall(&plan.load, &stats);
        let share =
            reason.as_ref().map(|text| text.split_once("about ").unwrap().1.split_once(" of").unwrap().0);
        assert_eq!(share, expected, "{reason:?}");
    }

    #[test]
    fn stalls_that_the_percentiles_hide_are_reported_with_their_share_of_the_run() {
        check("", &[(1, 250_000), (5000, 50)], (5000, 0), Some("50 %"));
        check("", &[(1, 400_000), (200, 500)], (2000, 0), Some("20 %"));
        check("", &[(1, 490_000), (200, 50)], (200, 0), Some("2 %"));
        check("", &[(100, 2500), (5000, 50)], (5000, 0), Some("50 %"));
        check("--pipeline 4", &[(4, 250_000), (5000, 200)], (5000, 0), Some("50 %"));
        // Only one of the server's five workers is frozen.
        check("", &[(1, 450_000), (5000, 10)], (0, 0), Some("10 %"));
    }

    #[test]
    fn other_delays_are_not_reported() {
        // The stall is short, it holds up one connection, or other replies arrive beside a few slow ones.
        check("", &[(1, 490_000), (90, 50)], (90, 0), None);
        check("", &[(1, 490_000), (4000, 1)], (0, 0), None);
        check("", &[(1, 450_000), (100, 450)], (0, 0), None);
        check("", &[(100, 2500), (5000, 50)], (0, 0), None);
        // The run has a schedule, or loadgen was frozen as well.
        check("--rate 25000", &[(1, 250_000), (5000, 50)], (5000, 0), None);
        check("", &[(1, 250_000), (5000, 50)], (5000, 5), None);
        check("", &[], (0, 0), None);
    }
}
