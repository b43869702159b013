//! A report for tests.

use super::run_report::Report;
use crate::measurement::{Arrivals, Environment, ErrorKind, RequestTimes, Statistics};
use crate::plan::RunPlan;
use std::time::Duration;

pub(super) fn sample_plan() -> RunPlan {
    let mut plan = RunPlan::from_command_line("resp://127.0.0.1:6379 --seed 42 --warm-up 1s").unwrap();
    plan.args.arguments.truncate(1);
    plan
}

pub(super) fn sample_report() -> Report {
    let plan = sample_plan();
    let mut statistics = Statistics {
        preloaded: plan.load.keys,
        arrived: Arrivals { replies: 6, ..Arrivals::default() },
        connections: 50,
        connected: 50,
        measured: Some(Duration::from_secs(2)),
        ..Statistics::default()
    };
    for second in 0..3 {
        statistics.timeline.advance_to(second);
        for service in [100, 200, 300] {
            let response = service + 5;
            let times = RequestTimes { service, response, send_delay: 5, generator_delay: 5, read_delay: 1 };
            statistics.record_reply(times, second > 0);
        }
    }
    statistics.record_errors(ErrorKind::Missing, 2, true);
    statistics.timeline.finish();
    Report::new(plan, "00ff".to_owned(), vec![statistics], Some(0.5), None, Environment::before("abc"))
}
