//! An echo server, an HTTP server, large transfers, a file server and a TCP proxy on five runtimes, and their client. The script `run` compares them.
//! `scripts/bench` also uses the servers in `operations`, `background`, `counter` and `library`.
//!
//! They are one program, so that all have the same allocator and compiler settings. A network server uses every CPU of its affinity mask.

#![cfg_attr(not(feature = "more-peers"), allow(dead_code, reason = "only the other peers use some helpers"))]

mod background;
mod bulk;
mod bulk_client;
mod calls;
mod client;
mod counter;
mod files;
mod http;
mod library;
#[cfg(feature = "more-peers")]
mod on_compio;
#[cfg(feature = "more-peers")]
mod on_glommio;
#[cfg(feature = "more-peers")]
mod on_monoio;
mod on_ringwise;
mod on_tokio;
mod operations;
mod server;
mod storage;

use bulk::{BLOCK_BYTES, Direction, TRANSFER_BYTES};
use bulk_client::BulkClient;
use files::{SMALL_FILE_BYTES, TestFile};
use operations::Operation;
use server::{BUFFER_BYTES, Workload, on_each_core};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "usage: runtime_bench RUNTIME echo|http|receive|receive-exact|send|small-file|large-file|send-file|proxy|bulk-proxy|spawn|calls|reads|appends|wal|background|counter|library ADDRESS [UPSTREAM], or runtime_bench client echo|ping|http|counter-1|counter-64|receive|receive-exact|send|small-file|large-file|send-file ADDRESS";

fn main() -> ringwise::Result {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let [role, protocol, address, rest @ ..] = &words[..] else { return Err(USAGE.into()) };
    let address = address.parse()?;
    if role == "client" {
        let bulk = |sizes| client::obey(BulkClient { sizes, streams: Vec::new() }, address);
        return match protocol.as_str() {
            "receive" | "receive-exact" => bulk((TRANSFER_BYTES, 1)),
            "send" | "large-file" | "send-file" => bulk((1, TRANSFER_BYTES)),
            "small-file" => bulk((1, SMALL_FILE_BYTES)),
            _ => client::run(protocol, address),
        };
    }
    match (role.as_str(), protocol.as_str()) {
        ("ringwise", "background") => return on_ringwise::serve_with_background(address, true),
        ("ringwise-without-groups", "background") => {
            return on_ringwise::serve_with_background(address, false);
        }
        #[cfg(feature = "more-peers")]
        ("glommio", "background") => return Ok(on_glommio::serve_with_background(address)?),
        ("ringwise", "wal") => return on_ringwise::serve_with_wal(address),
        ("ringwise", "counter") => return ringwise::block_on(counter::on_ringwise(address))?,
        ("tokio", "counter") => return counter::on_tokio(address),
        ("ringwise", "library") => return library::on_ringwise::serve(address),
        ("tokio", "library") => return library::on_tokio::serve(address),
        _ => {}
    }
    let cpus = core_affinity::get_core_ids().ok_or("the CPUs are unknown")?;
    let workload = match (protocol.as_str(), rest) {
        ("echo", []) => Workload::Echo,
        ("http", []) => Workload::Http,
        ("proxy", [upstream]) => Workload::Proxy(upstream.parse()?, BUFFER_BYTES),
        ("bulk-proxy", [upstream]) => Workload::Proxy(upstream.parse()?, BLOCK_BYTES),
        ("receive", []) => Workload::Bulk(Direction::Receive),
        ("receive-exact", []) => Workload::Bulk(Direction::ReceiveExact),
        ("small-file", []) => Workload::File(TestFile::create(SMALL_FILE_BYTES, false)?),
        ("large-file", []) => Workload::File(TestFile::create(TRANSFER_BYTES, false)?),
        ("send-file", []) => Workload::File(TestFile::create(TRANSFER_BYTES, true)?),
        ("send", []) => Workload::Bulk(Direction::Send),
        ("spawn", []) => Workload::Operations(Operation::Spawn),
        ("calls", []) => Workload::Operations(Operation::Call(cpus[1 % cpus.len()])),
        ("reads", []) => storage::create_pages().map(|()| Workload::Operations(Operation::Read))?,
        ("appends" | "wal", []) => Workload::Operations(Operation::Append),
        _ => return Err(USAGE.into()),
    };
    let serve = match role.as_str() {
        "ringwise" => return on_ringwise::serve(address, workload),
        "tokio" => on_tokio::serve,
        #[cfg(feature = "more-peers")]
        "glommio" => on_glommio::serve,
        #[cfg(feature = "more-peers")]
        "monoio" => on_monoio::serve,
        #[cfg(feature = "more-peers")]
        "compio" => on_compio::serve::<false>,
        #[cfg(feature = "more-peers")]
        "compio-multishot" => on_compio::serve::<true>,
        _ => return Err(USAGE.into()),
    };
    if let Workload::Operations(_) = workload {
        core_affinity::set_for_current(cpus[0]);
        return Ok(serve(address, workload)?);
    }
    Ok(on_each_core(move || serve(address, workload))?)
}
