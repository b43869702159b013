//! A replicated job scheduler. Nodes run the programs that users submit, and no job is lost when nodes die.
//!
//! One node is the leader and assigns each job to a worker with free resources. If the leader dies, another node takes
//! over. If a worker dies, its jobs run elsewhere. All nodes have the same jobs, because each applies the same log to
//! its `state_machine`. The log is replicated by Raft ([`consensus`]).
//!
//! Invariants:
//!
//! - An acknowledged job is on the disks of a majority of nodes, and ends exactly once.
//! - Only the most recently assigned attempt can end a job. The result of any other attempt is stored as a *late result*, which does not
//!   change the job's state.
//! - A job marked `at_most_once` is never started twice.
//! - A worker that has lost contact with the leader stops its programs before their jobs are reassigned.
//!
//! A client can submit a job to any node over HTTP (`api`). That node proposes the job to the leader (`node`), and acknowledges the job
//! once it is committed. The leader chooses a worker (`leader`) and proposes the assignment. Once that is committed, the worker starts the
//! program (`worker`). When the program ends, the worker proposes the result repeatedly, until the result appears in the worker's own copy
//! of the jobs. There is a [`CrashPoint`] between each pair of steps.
//!
//! | topic | module |
//! |---|---|
//! | choosing the worker for a job | `leader::placement` |
//! | leases, and stopping the jobs of a lost worker | `lease`, `leader::liveness` |
//! | dependencies, runs, arrays, and the history of jobs | `state_machine`, `state_machine::records` |
//! | cron expressions, and starting exactly one run for each occurrence | `schedule`, `state_machine::definitions::occurrences` |
//! | late runs | `state_machine::definitions::alarms` |
//! | the defaults, with which a job runs as under cron | `job::defaults`, `worker::launch` |
//! | manual runs and retries that must not overlap | `leader::overlap` |
//! | hung jobs | `state_machine::definitions::hung`, `leader::shares` |
//! | reporting why a job is waiting | `node::waiting` |
//! | starting jobs on a full disk | `node::unlogged_starts` |
//! | repeating imported jobs that were killed with their node | `node::confined_runs` |
//! | nodes that join and leave | `members`, `node::reconfiguration` |
//! | shutdown and rolling upgrades | `node::shutdown`, `node::upgrade` |
//! | log lines about jobs, and reports of interrupted ones | `node::reports` |
//! | secrets | `cipher`, `worker::mask` |
//! | notifications | `state_machine::notifications`, `node::webhooks` |
//! | the files of jobs: their format, their copies on the nodes, and a job's directory | `file_set`, `chunks`, `workspace` |
//! | jobs that were imported from a crontab | `worker::cron` |

#![forbid(unsafe_code)]

mod api;
mod chunks;
mod cipher;
mod client;
mod config;
mod crash_point;
mod download;
mod event_log;
mod file_set;
mod job;
mod leader;
mod lease;
mod members;
mod message;
mod node;
mod page;
mod resources;
mod schedule;
mod service;
mod state_machine;
mod worker;
mod workspace;

/// The interface to the program's helper processes for imported jobs.
pub mod cron {
    pub use crate::config::cron::{
        AtShutdown, CronConfig, FOREGROUND_FILE, Foreground, Helpers, Launcher, LineStyle,
    };
    pub use crate::job::cron_mail::{MAILED, NO_MAILER, REFUSED, is_plain_address};
    pub use crate::worker::cron::{Console, Mail, NOTIFIER, OWN_PROGRAM, PROXY, Report, Request, Session};
    pub use crate::worker::mask::Mask;
}

// The two services and their configurations.
pub use client::{ClientPage, ClientPageConfig, NodeSpec};
pub use config::process::{Logger, ProcessConfig, Severity};
pub use config::{
    Access, Account, ApiConfig, ClusterConfig, Config, Founding, SENDMAIL, StorageConfig, WorkerConfig,
};
pub use crash_point::CrashPoint;
pub use members::member::{Member, NodeKind};
pub use members::{LINK_OFFSET, MemberList, REMOVED, REMOVED_LINE, SUPERVISED_VARIABLE, key_check};
pub use service::Scheduler;

// The checks and formats that the program's client commands share with the nodes.
pub use api::check_job;
pub use file_set::{Chunk, EntryKind, FileEntry, Manifest, Packer, Reader, Sink, Unpacker, relative_path};
pub use job::{JobId, add_earlier_defaults, parse_duration, parse_label};
pub use timetable::{check_schedule, ever_matches};

// The state that simulations, integration tests and fuzzers inspect.
pub use job::{COMMAND_BYTES_MAX, Job, JobResult, JobSpec, JobState};
pub use message::{ArchivedMessage, Cx, Message};
pub use node::Node;
pub use state_machine::{
    ATTEMPTS_MAX, ApplyResult, Change, Counts, Entry, JobStore, NODE_STOPPED, Origin, Rejection,
};
