//! Presents the results of a run: the verdict, tables, result files, the HTML page, and the comparison of two results.

mod append_report;
mod command_table;
mod comparison;
mod histogram_files;
mod html_page;
mod progress;
mod result_files;
mod run_json;
mod run_report;
#[cfg(test)]
mod sample;
mod series_table;
mod server_stall;
mod svg_chart;
mod text_table;
mod verdict;

pub(crate) use append_report::{AppendReport, AppendVerdict, findings_text};
pub(crate) use comparison::compare;
pub(crate) use html_page::write_page;
pub(crate) use progress::{Progress, UPDATE_INTERVAL, warn};
pub(crate) use result_files::{events_csv, write_results};
pub(crate) use run_json::run_json;
pub(crate) use run_report::Report;
pub(crate) use series_table::{Curve, SeriesRow, series_table};
pub(crate) use text_table::text_table;
pub(crate) use verdict::{InvalidReason, STATUS_INVALID};
