//! The calendar side of schedules: what a schedule is, when it occurs, and which occurrences are due.
//!
//! This module reads the time-zone database, which may differ between nodes. To keep the nodes' states identical, only the leader computes
//! occurrences. It writes them into the log as a [`Step`], which every node can apply without any calendar calculations.

mod position;
mod spec;

pub(crate) use position::{CATCH_UP_MAX, Occurrence, Occurrences, Position, REWIND_AFTER_MS, Step};
pub(crate) use spec::{MissedPolicy, OverlapPolicy, ScheduleSpec};
pub(crate) use timetable::Timetable;
