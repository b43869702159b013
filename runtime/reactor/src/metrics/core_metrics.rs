//! The runtime's own metrics, which are added to the service's metrics.

use super::Counters;
use crate::context::CoreContext;
use machine::Metrics;
use std::fs::File;
use std::io::Read;

impl<M> CoreContext<M> {
    /// Writes this core's metrics. Core 0 also writes the process-wide metrics.
    pub(crate) fn write_metrics(&self, into: &mut Metrics) {
        self.write_quick_metrics(into);
        if self.shard.core.0 == 0
            && let Some(bytes) = peak_resident_bytes()
        {
            let help = "peak resident memory of the process, in bytes";
            into.gauge("process_resident_memory_peak_bytes", help, bytes);
        }
    }

    /// Like [`write_metrics`](Self::write_metrics), without the peak of the memory, which takes longer to read than all other metrics.
    pub(super) fn write_quick_metrics(&self, into: &mut Metrics) {
        let Counters { turns, completions, sleeps, idle_sleeps, idle_nanos, .. } = self.counters;
        let Counters { sends, accepted, bytes_in, bytes_out, no_buffers, .. } = self.counters;
        let last_sleep = self.counters.idle_since.map_or(0, |since| self.now.at.nanos_since(since));
        let idle = (idle_nanos + last_sleep) / 1000;
        into.gauge(
            "reactor_epoll_cores",
            "cores that use epoll instead of io_uring",
            self.ring.is_epoll().into(),
        );
        self.write_link_metrics(into);
        self.budget.write_metrics(into);
        self.storage.syncs.write_metrics(self.now.at, into);
        self.stall_detector.write_metrics(into);
        self.handshakes.write_metrics(self.shard.core.0 == 0, into);
        if self.shard.core.0 == 0 {
            write_memory(into);
            write_cpu_time(into);
        }
        for (name, help, count) in [
            ("reactor_turns_total", "event loop iterations", turns),
            ("reactor_enters_total", "io_uring_enter or epoll_wait system calls", self.ring.enters()),
            ("reactor_completions_total", "completions taken from the io_uring", completions),
            ("reactor_parks_total", "times the core went to sleep", sleeps),
            ("reactor_long_parks_total", "wake-ups that found no work", idle_sleeps),
            ("reactor_idle_us_total", "idle time, spent sleeping or polling", idle),
            ("reactor_sends_total", "sends submitted to the kernel", sends),
            ("reactor_accepted_total", "connections accepted", accepted),
            (
                "reactor_address_limit_refused_total",
                "connections closed because of --max-connections-per-address",
                self.counters.refused_by_address,
            ),
            (
                "reactor_descriptor_limit_refused_total",
                "connections closed because too few file descriptors were free",
                self.listeners.reserve.refused_clients,
            ),
            ("reactor_received_bytes_total", "bytes received", bytes_in),
            ("reactor_sent_bytes_total", "bytes sent", bytes_out),
            ("reactor_no_buffers_total", "receives that found no free buffer", no_buffers),
            ("reactor_lane_messages_total", "messages sent to other cores", self.channels.messages),
            ("reactor_lane_wakes_total", "wake-ups sent to sleeping cores", self.channels.wakes),
        ] {
            into.counter(name, help, count);
        }
        for (name, help, count) in [
            ("reactor_connections", "open connections", self.connections.len()),
            ("reactor_timers", "pending timers", self.service_timers.len()),
            ("reactor_children", "running child processes", self.children.count()),
            (
                "reactor_log_waiting_bytes",
                "log and snapshot bytes waiting to be written to disk",
                self.storage.waiting_bytes(),
            ),
        ] {
            into.gauge(name, help, i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
}

fn write_memory(into: &mut Metrics) {
    if let Some(bytes) = resident_bytes() {
        into.gauge("process_resident_memory_bytes", "resident memory of the process, in bytes", bytes);
    }
}

/// `INFO` of `dht` needs this value, so it is read with one call from the smallest file that has it.
fn resident_bytes() -> Option<i64> {
    let mut text = [0; 64];
    let length = File::open("/proc/self/statm").ok()?.read(&mut text).ok()?;
    let pages: i64 = str::from_utf8(&text[..length]).ok()?.split(' ').nth(1)?.parse().ok()?;
    // SAFETY: `sysconf` takes no memory.
    Some(pages * unsafe { libc::sysconf(libc::_SC_PAGESIZE) })
}

fn peak_resident_bytes() -> Option<i64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    line.trim().trim_end_matches(" kB").parse::<i64>().ok().map(|kilobytes| kilobytes * 1024)
}

fn write_cpu_time(into: &mut Metrics) {
    // SAFETY: an all-zero `rusage` is valid.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: `usage` is valid for writes. The call cannot fail for `RUSAGE_SELF`.
    unsafe { libc::getrusage(libc::RUSAGE_SELF, &raw mut usage) };
    let [user, system] =
        [usage.ru_utime, usage.ru_stime].map(|time| time.tv_sec as u64 * 1_000_000 + time.tv_usec as u64);
    into.counter("process_cpu_us_total", "CPU time of the process", user + system);
    into.counter("process_cpu_user_us_total", "CPU time of the process in user mode", user);
    into.counter("process_cpu_system_us_total", "CPU time of the process in the kernel", system);
}
