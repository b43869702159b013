//! Turns options into a validated [`RunPlan`] with all defaults filled in. In the plan's [`Load`], the seed determines every operation, and
//! the rate determines when each request is due.

mod addresses;
mod append_plan;
mod cluster_map;
mod http2_request;
mod http_files;
mod http_headers;
mod http_redirect;
mod http_request;
mod http_targets;
mod http_url;
mod keys;
mod limits;
mod load;
mod login;
mod pacing;
mod redis;
mod run_plan;
mod server_query;
mod stages;
mod target;
mod template;
mod transactions;
mod transport;
mod values;
mod workload;

pub(crate) use addresses::connect;
pub(crate) use append_plan::AppendPlan;
pub(crate) use cluster_map::{NODES_MAX, SLOTS, SlotRange, known_address, parse_slot_ranges};
pub(crate) use http_request::HttpRequest;
pub(crate) use http_url::request_target;
pub(crate) use keys::write_key;
pub(crate) use load::{CoreRange, Load};
pub(crate) use login::Login;
pub(crate) use pacing::{NextRequest, Pacing};
pub(crate) use redis::template_writer::TemplateWriter;
pub(crate) use redis::{Capture, RedisLoad, Shape, Source, is_script_call};
pub(crate) use run_plan::RunPlan;
pub(crate) use server_query::{BlockingConnection, query_server};
pub(crate) use stages::{MeasurementWindow, Stage, StageBarrier};
pub(crate) use target::{Protocol, STATUS_UNREACHABLE};
pub(crate) use transactions::{Step, TransactionGenerator};
pub(crate) use values::{ValueCheck, check_value, value_size, value_version, write_value};
pub(crate) use workload::{Operation, Operations, operations_hash};
