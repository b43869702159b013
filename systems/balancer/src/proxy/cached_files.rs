//! Decides whether a response's body comes from the [`FileCache`], and holds the responses that wait for a compression.

use super::plan::{Job, Jobs, Product, RequestKey};
use crate::compression::compress_file;
use crate::config::Config;
use crate::message::Context;
use machine::blob::BLOB_MIN;
use machine::{ConnId, Instant, Metrics, ShardInfo};
use std::sync::Arc;
use web::encoding::Encoding;
use web::files::{Compression, Content, FileCache, FileResponse};

/// If this many of a core's responses wait for compressions, further ones bypass the cache. Each holds a file descriptor.
const WAITING_MAX: usize = 1024;
/// A piece may exceed the room in a client's buffer by this much, so that no piece is tiny.
const EXCESS_BYTES: usize = 32 * 1024;

/// The place from which a body is sent.
#[derive(Clone, Debug)]
pub(super) enum Source {
    /// The whole body, in the response's encoding.
    Memory(Content),
    File,
    Pending(Arc<Compression>),
}

#[derive(Debug)]
pub(crate) struct CachedFiles {
    cache: FileCache,
    waiting: Vec<(Arc<Compression>, RequestKey, FileResponse)>,
    hits: u64,
    loads: u64,
}

impl CachedFiles {
    pub(super) fn new(config: &Config, shard: ShardInfo) -> Self {
        let cache = FileCache::new(config.buffers.file_store.clone());
        let mut files = Self { cache, waiting: Vec::new(), hits: 0, loads: 0 };
        files.reload(config, shard);
        files
    }

    pub(super) fn reload(&mut self, config: &Config, shard: ShardInfo) {
        self.cache.resize(config.buffers.file_cache, shard.cores.into());
    }

    pub(crate) fn sweep(&mut self, now: Instant) {
        self.cache.sweep(now);
    }

    pub(super) fn source(
        &mut self,
        conn: ConnId,
        response: &mut FileResponse,
        encoding: Option<Encoding>,
        cx: &impl Context,
    ) -> Source {
        // The kernel sends such a file without any copy.
        if encoding.is_none() && response.size >= BLOB_MIN as u64 && cx.can_write_files(conn) {
            return Source::File;
        }
        if let Some(content) = self.cache.get(response, encoding, cx.now()) {
            self.hits += 1;
            return Source::Memory(content);
        }
        let source = match encoding {
            None => self.cache.load(response, cx.clocks()).inspect(|_| self.loads += 1).map(Source::Memory),
            Some(_) if self.waiting.len() >= WAITING_MAX => None,
            Some(encoding) => self.cache.compress(response, encoding, cx.clocks()).map(Source::Pending),
        };
        source.unwrap_or(Source::File)
    }

    /// Holds a response until [`Job::Compress`] is done. A core runs one job for all responses with the same content.
    pub(super) fn wait(
        &mut self,
        work: Arc<Compression>,
        key: RequestKey,
        response: FileResponse,
        jobs: &mut Jobs,
        cx: &mut impl Context,
    ) {
        if !self.waiting.iter().any(|(other, ..)| Arc::ptr_eq(other, &work)) {
            self.loads += 1;
            let shared = work.clone();
            let run = move || {
                shared.run(compress_file);
                Ok(Product::Nothing)
            };
            jobs.run(Job::Compress(work.clone()), run, cx);
        }
        self.waiting.push((work, key, response));
    }

    /// Returns the responses that have waited for a compression.
    pub(super) fn release(&mut self, work: &Arc<Compression>) -> Vec<(RequestKey, FileResponse)> {
        let ready = self.waiting.extract_if(.., |(other, ..)| Arc::ptr_eq(other, work));
        ready.map(|(_, key, response)| (key, response)).collect()
    }

    /// Only the first core counts the store, which all cores share.
    pub(super) fn write_metrics(&self, is_first_core: bool, into: &mut Metrics) {
        into.counter(
            "balancer_file_cache_hits_total",
            "responses whose body was in the file cache",
            self.hits,
        );
        into.counter(
            "balancer_file_cache_loads_total",
            "files read or compressed for the file cache",
            self.loads,
        );
        into.gauge(
            "balancer_file_cache_bytes",
            "memory that the file cache uses",
            self.cache.bytes(is_first_core) as _,
        );
    }
}

/// Sends as much of a body as the client accepts, beginning at `start`. Returns the number of bytes sent.
pub(super) fn send_content(conn: ConnId, content: &Content, start: usize, cx: &mut impl Context) -> usize {
    let bytes = content.bytes();
    let mut offset = start;
    while offset < bytes.len()
        && let room @ 1.. = cx.writable_bytes(conn)
    {
        let end = bytes.len().min(room.saturating_add(offset + EXCESS_BYTES));
        match content.blob(offset..end) {
            Some(blob) => cx.write_blob(conn, blob),
            None => cx.write(conn, &bytes[offset..end]),
        }
        offset = end;
    }
    offset - start
}
