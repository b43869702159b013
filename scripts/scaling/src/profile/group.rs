//! Assigns each sample of a profile to a group, such as parsing or allocation. For a sample in user space, the innermost frame that matches
//! a group determines the result.
//!
//! Kernel time is attributed to the system call that led to it. On loopback, the kernel delivers data to the client's socket within the
//! server's send call, so that delivery counts as sending.

use crate::named::named;

named! {
    /// A category of CPU time.
    pub(super) enum Group {
        KernelSend = "kernel send",
        KernelReceive = "kernel receive",
        /// Waiting and collecting completions: `io_uring_enter`, excluding the receives that it performs.
        Enter = "enter",
        Parse = "parse and write protocol",
        Table = "table",
        Pipeline = "pipeline",
        Gauges = "gauges and clock",
        Allocator = "allocator",
        Shard = "other dht code",
        Turn = "other event loop code",
        Other = "other",
    }
}

/// Substrings of frame names for each group. A frame belongs to the group of the first row that matches.
const MARKS: &[(Group, &[&str])] = &[
    (
        Group::Allocator,
        &["mi_", "mimalloc", "alloc::alloc::", "__rust_alloc", "__rust_dealloc", "malloc", "cfree"],
    ),
    (
        Group::Gauges,
        &["gauge", "metrics", "stall_detector", "hdrhistogram", "clock_gettime", "clock::", "machine::time"],
    ),
    (Group::Pipeline, &["reply_queue", "reply_order"]),
    (Group::Parse, &["wire::", "memchr", "itoa"]),
    (Group::Table, &["state::", "ahash", "dht::keyspace"]),
    (Group::Shard, &["dht::"]),
    (Group::Turn, &["reactor::", "machine::", "io_uring", "glommio"]),
];

/// A stack that contains one of these kernel functions counts as sending. The next two lists identify receiving and `io_uring_enter`.
const SENDS: &[&str] = &["__sys_sendto", "__sys_sendmsg", "io_send", "tcp_sendmsg", "sock_sendmsg"];
const RECEIVES: &[&str] = &["io_recv", "tcp_recvmsg", "sock_recvmsg", "__sys_recvfrom"];
const ENTERS: &[&str] = &["io_uring_enter", "io_cqring_wait"];

impl Group {
    /// Classifies a stack whose frames are listed outermost first. Kernel frames end in `_[k]`.
    pub(super) fn of(frames: &[String]) -> Self {
        let kernel = || frames.iter().filter_map(|frame| frame.strip_suffix("_[k]"));
        let in_kernel = |names: &[&str]| kernel().any(|frame| names.iter().any(|name| frame.contains(name)));
        let own = frames.last().map_or("", String::as_str);
        match () {
            () if in_kernel(SENDS) || own == "__send" => Self::KernelSend,
            () if in_kernel(RECEIVES) => Self::KernelReceive,
            () if in_kernel(ENTERS) || own == "syscall" => Self::Enter,
            () if kernel().next().is_some() => Self::Other,
            () => frames.iter().rev().find_map(|frame| Self::of_frame(frame)).unwrap_or(Self::Other),
        }
    }

    fn of_frame(frame: &str) -> Option<Self> {
        let has = |marks: &&(Self, &[&str])| marks.1.iter().any(|mark| frame.contains(mark));
        MARKS.iter().find(has).map(|(group, _)| *group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(frames: &str, expected: Group) {
        let frames: Vec<String> = frames.split(';').map(str::to_owned).collect();
        assert_eq!(Group::of(&frames), expected);
    }

    #[test]
    fn innermost_matching_frame_determines_the_group() {
        check("reactor::turn;dht::dispatch;wire::resp::Plain::read;core::slice::get", Group::Parse);
        check("reactor::turn;dht::dispatch;state::table::Table::get;memmove", Group::Table);
        check("reactor::turn;dht::dispatch", Group::Shard);
        check("reactor::turn;dht::shard;mi_free", Group::Allocator);
        check("_start;main", Group::Other);
    }

    #[test]
    fn kernel_time_is_attributed_to_the_system_call() {
        check("reactor;__send;__sys_sendto_[k];tcp_v4_rcv_[k];sock_def_readable_[k]", Group::KernelSend);
        check(
            "reactor;syscall;__x64_sys_io_uring_enter_[k];io_recv_[k];tcp_recvmsg_[k]",
            Group::KernelReceive,
        );
        check("reactor;syscall;__x64_sys_io_uring_enter_[k];schedule_[k]", Group::Enter);
        check("reactor;syscall", Group::Enter);
        check("dht::store;asm_exc_page_fault_[k]", Group::Other);
    }
}
