//! Parses the command line, including its units and lists, and scenario files.

mod append_args;
mod arguments;
mod cli;
mod credential_args;
mod fail_if;
mod help;
mod http_args;
mod key_choice;
mod operation_mix;
mod redaction;
mod redis_args;
mod scenario_file;
pub(crate) mod text_file;
mod tls_args;
mod units;
mod value_sizes;

pub(crate) use append_args::AppendArgs;
pub(crate) use arguments::{parse_or_exit, parse_run, script_arguments, take_option};
pub(crate) use cli::{
    AgentArgs, Arrival, Cli, Command, CompareArgs, DoctorArgs, EventSource, RunArgs, ScenarioArgs, SeriesArgs,
};
pub(crate) use credential_args::{CredentialArgs, PasswordArgs, REDIS_PASSWORD_VARIABLE, read_password};
pub(crate) use fail_if::{FailIf, Figure};
pub(crate) use help::HELP;
pub(crate) use http_args::HttpArgs;
pub(crate) use key_choice::KeyChoice;
pub(crate) use operation_mix::{OperationKind, OperationMix};
pub(crate) use redaction::{is_redis_scheme, redacted, redacted_requests, without_arguments};
pub(crate) use redis_args::{RedisArgs, Speed};
pub(crate) use scenario_file::Scenario;
pub(crate) use tls_args::TlsArgs;
pub(crate) use units::{Rate, duration, format_count, format_micros, format_rate, quantile, rate};
pub(crate) use value_sizes::ValueSizes;
