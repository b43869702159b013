//! Serves the files of a directory, with media types, index files, ranges, conditional requests and precompressed copies.
//!
//! [`Directory`] finds a request's file, [`Conditions`] decides which response the request gets, and [`FileBody`] reads that response's
//! body. A core must not wait for a disk, so each step that could has two forms. The first form uses only the kernel's caches, and runs on
//! the core. If the data are not cached, the caller runs the second form on the thread pool.

mod body;
mod cache;
mod charset;
mod conditions;
mod directory;
mod fallback;
pub mod links;
mod local;
mod media_types;
mod opening;
mod permissions;
mod recent_reads;
mod shortcuts;
mod store;

pub use body::{BlockingRead, FileBody, Next};
pub use cache::{Content, FileCache};
pub use conditions::{Conditions, FileResponse};
pub use directory::{Directory, Found, OpenFile, is_hidden};
pub use fallback::Fallback;
pub use media_types::is_compressible;
pub use store::{Compression, FileStore};
