//! Blocking collection of all cores' metrics, for threads that are not cores.

use crate::cores::channels::CoreHandles;
use crate::lifecycle::commands::{CoreCommand, MetricsRecipient};
use flume::RecvTimeoutError;
use machine::{CoreId, Metrics};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// How long to wait for the cores' metrics.
pub(super) const COLLECT_MAX: Duration = Duration::from_secs(1);

/// Collects the metrics of a running program from any thread. Clones refer to the same cores.
#[derive(Clone, Default)]
pub struct MetricsCollector {
    cores: Arc<OnceLock<Arc<CoreHandles>>>,
}

impl fmt::Debug for MetricsCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MetricsCollector")
    }
}

impl MetricsCollector {
    /// Returns the metrics of every core, in core order. The result is empty before the cores run. A core that does not
    /// answer within a second has empty metrics.
    #[must_use]
    pub fn gather(&self) -> Vec<Metrics> {
        self.cores.get().map(|cores| collect(cores)).unwrap_or_default()
    }

    pub(crate) fn attach(&self, cores: &Arc<CoreHandles>) {
        // `set` cannot fail: the collector belongs to one `RuntimeConfig`, which is run only once.
        let _ = self.cores.set(cores.clone());
    }
}

pub(crate) fn collect(cores: &CoreHandles) -> Vec<Metrics> {
    let (sender, answers) = flume::unbounded();
    for core in 0..cores.len() {
        let to = MetricsRecipient::Thread(sender.clone());
        cores.command(CoreId(core as u16), CoreCommand::CollectMetrics(to));
    }
    drop(sender);
    let mut all = vec![Metrics::new(); cores.len()];
    let until = Instant::now() + COLLECT_MAX;
    for _ in 0..cores.len() {
        match answers.recv_deadline(until) {
            Ok((core, metrics)) => all[core.index()] = metrics,
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => break,
        }
    }
    all
}
