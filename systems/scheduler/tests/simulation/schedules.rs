//! Tests named jobs and their cron schedules on a simulated cluster, through the HTTP API.

mod clocks;
mod definitions;
mod harness;
mod oracle;
mod policies;
mod trouble;
mod year;
