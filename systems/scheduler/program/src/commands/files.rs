//! The file options of `submit`, the upload of inputs, and `scheduler fetch`.

use super::lookup::{Wanted, with_id};
use super::report::note;
use super::{RequestError, Server, job_path, read_json, wait};
use crate::cluster::split_url;
use clap::Args;
use cli::process::logs::print;
use reactor::ExitError;
use scheduler::{Chunk, EntryKind, FileEntry, Manifest, Packer, Reader, Sink, Unpacker, relative_path};
use serde_json::{Value, json};
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use web::Method;
use web::client::ClientRequest;

/// The number of chunks that are uploaded at the same time.
const UPLOADERS: usize = 4;

/// How long a request in the middle of a transfer is retried while the cluster is unavailable.
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRY_EVERY: Duration = Duration::from_millis(500);

/// The maximum size of a response, in bytes. It leaves room for the largest manifest (the list of the chunks in a set of files), which has
/// 17 MiB.
const RESPONSE_BYTES_MAX: u64 = 32 << 20;

#[derive(Args)]
pub(super) struct FileOptions {
    /// File or directory to copy into the job's directory. Repeatable
    #[arg(long, value_name = "PATH")]
    input: Vec<PathBuf>,
    /// File or directory that the job must create. It is kept for `scheduler fetch` and for dependent jobs. Repeatable
    #[arg(long, value_name = "PATH")]
    output: Vec<String>,
    /// Keep the job's complete standard output and standard error, as the files stdout and stderr
    #[arg(long)]
    keep_output: bool,
}

#[derive(Args)]
pub(crate) struct Fetch {
    #[command(flatten)]
    server: Server,
    /// Name or ID of the job, or ID.INDEX for an element of an array
    id: String,
    /// File or directory among the job's outputs [default: all outputs]
    path: Option<PathBuf>,
    /// Directory in which to create the files, replacing existing ones; - writes one file to standard output
    #[arg(long, default_value = ".", value_name = "DIR")]
    to: PathBuf,
    /// List the files with their modes and sizes instead of downloading them
    #[arg(long, conflicts_with = "to")]
    list: bool,
    /// Wait until the job has ended
    #[arg(long)]
    wait: bool,
}

impl FileOptions {
    /// Uploads the inputs, and adds a field to a job's JSON for each option that is set.
    pub(super) fn add_to(&self, job: &mut Value, server: &Server) -> Result<(), ExitError> {
        if !self.output.is_empty() {
            job["outputs"] = json!(self.output);
        }
        if self.keep_output {
            job["keep_output"] = true.into();
        }
        if !self.input.is_empty() {
            job["inputs"] = upload(server, Path::new(""), &self.input)?.into();
        }
        Ok(())
    }
}

fn failure(sentence: String) -> ExitError {
    ExitError { status: 1, sentence }
}

fn bad_input(why: impl AsRef<str>) -> ExitError {
    ExitError::misuse(format!("cannot use the input {}", why.as_ref()))
}

fn random() -> u64 {
    RandomState::new().hash_one(0)
}

/// Sends a request and returns the response's body. While the cluster is unavailable, it retries for up to [`RETRY_FOR`].
fn exchange(server: &Server, request: &ClientRequest) -> Result<Vec<u8>, ExitError> {
    let (at, _) = split_url(&server.server);
    let began = Instant::now();
    loop {
        let error = match server.ask(&at, request.clone()) {
            Ok(response) if response.status() == 200 => {
                let mut body = Vec::new();
                match response.take(RESPONSE_BYTES_MAX).read_to_end(&mut body) {
                    Ok(_) => return Ok(body),
                    Err(error) => ExitError::machine(format!("{at}: {error}")),
                }
            }
            Ok(response) => match (response.status(), read_json(&at, response.status(), response)) {
                (418 | 503, Err(error)) => error.into(),
                (_, other) => return Ok(other.map(|_| Vec::new())?),
            },
            Err(error) => error,
        };
        if began.elapsed() >= RETRY_FOR {
            return Err(error);
        }
        std::thread::sleep(RETRY_EVERY);
    }
}

fn next_chunk(packer: &mut Packer) -> Result<Option<Chunk>, ExitError> {
    let chunk = packer.next_chunk().map_err(bad_input)?;
    packer.problem().map_or(Ok(chunk), |problem| Err(bad_input(problem)))
}

/// Returns the ID that [`upload`] would return, without sending anything.
pub(super) fn set_id(base: &Path, paths: &[PathBuf]) -> Result<String, ExitError> {
    let mut packer = Packer::of_inputs(base, paths).map_err(bad_input)?;
    while next_chunk(&mut packer)?.is_some() {}
    Ok(packer.manifest().id().to_string())
}

/// Stores `paths`, which are relative to `base`, on a majority of the nodes. Returns the ID for a job's `inputs`. If the
/// cluster has exactly these files already, they are not sent again.
pub(super) fn upload(server: &Server, base: &Path, paths: &[PathBuf]) -> Result<String, ExitError> {
    let id = set_id(base, paths)?;
    match server.json(ClientRequest::post(format!("/api/v1/uploads/{}/seal/{id}?probe", random()))) {
        Err(error) if error.http_status == Some(409) => {}
        known => return Ok(known.map(|_| id)?),
    }
    let upload = format!("/api/v1/uploads/{}", random());
    let packer = Packer::of_inputs(base, paths).map_err(bad_input)?;
    // `send_chunks` computes the ID again, because the files may have changed since `set_id` read them.
    let id = send_chunks(server, &upload, packer)
        .inspect_err(|_| drop(server.json(ClientRequest::new(Method::Delete, &upload))))?;
    exchange(server, &ClientRequest::post(format!("{upload}/seal/{id}"))).map(|_| id)
}

/// Uploads all chunks of a set of files, and returns the ID of that set.
fn send_chunks(server: &Server, upload: &str, packer: Packer) -> Result<String, ExitError> {
    // A thread that fails replaces the packer with its error. The other threads then get no more chunks, and stop.
    let shared = Mutex::new(Ok(packer));
    let lock = || shared.lock().expect("no uploader panics");
    let send = || loop {
        let next = lock().as_mut().map_or(Ok(None), next_chunk)?;
        let Some(Chunk { number, is_index, digest, bytes, .. }) = next else { return Ok(()) };
        let kind = if is_index { "index" } else { "data" };
        exchange(server, &ClientRequest::post(format!("{upload}/{kind}/{number}/{digest}")).body(bytes))?;
    };
    std::thread::scope(|scope| {
        for _ in 0..UPLOADERS {
            scope.spawn(|| send().unwrap_or_else(|error: ExitError| *lock() = Err(error)));
        }
    });
    shared.into_inner().expect("no uploader panics").map(|packer| packer.manifest().id().to_string())
}

pub(crate) fn fetch(args: &Fetch) -> Result<(), ExitError> {
    with_id(&args.server, &args.id, Wanted::NewestJob, |found| fetch_from(args, &found.id))
}

/// Downloads a whole set of files into a new directory.
pub(super) fn download_all(server: &Server, manifest: Value, to: &Path) -> Result<(), ExitError> {
    download_to(server, &mut reader_of(manifest, PathBuf::new())?, to)
}

/// Prints the standard output that a job with `--keep-output` has stored, and returns its size in bytes.
pub(super) fn print_kept_stdout(server: &Server, job_path: &str) -> Result<u64, RequestError> {
    let path = Path::new("stdout");
    let mut files = server.get(&format!("{job_path}/manifest"))?;
    let mut printer = Printer { path, bytes: 0 };
    download(server, &mut reader_of(files["manifest"].take(), path.into())?, &mut printer)?;
    Ok(printer.bytes)
}

fn reader_of(manifest: Value, path: PathBuf) -> Result<Reader, ExitError> {
    let manifest: Manifest = serde_json::from_value(manifest)
        .map_err(|error| failure(format!("the server's manifest is invalid: {error}")))?;
    Ok(Reader::new(manifest.into(), vec![path]))
}

fn download_to(server: &Server, reader: &mut Reader, to: &Path) -> Result<(), ExitError> {
    let root = std::fs::create_dir_all(to).and_then(|()| File::open(to));
    let root = root.map_err(|error| ExitError::misuse(format!("--to {}: {error}", to.display())))?;
    download(server, reader, &mut Unpacker::replacing(root, format!(".fetch-{:x}", random()).into()))
}

fn fetch_from(args: &Fetch, id: &str) -> Result<(), RequestError> {
    let path = relative_path(args.path.as_deref().unwrap_or(Path::new(""))).ok_or_else(|| {
        ExitError::misuse("PATH names an output of the job; choose the destination with --to DIR")
    })?;
    let job_path = job_path(id)?;
    let job = if args.wait { wait(&args.server, id)? } else { args.server.get(&job_path)? };
    let mut files = args.server.get(&format!("{job_path}/manifest"))?;
    if job["state"] == "failed" {
        note("the job has failed, so its files may be incomplete");
    }
    let mut reader = reader_of(files["manifest"].take(), path.clone())?;
    if args.list {
        download(&args.server, &mut reader, &mut Listing)?;
    } else if args.to.as_os_str() == "-" {
        download(&args.server, &mut reader, &mut Printer { path: &path, bytes: 0 })?;
    } else {
        download_to(&args.server, &mut reader, &args.to)?;
    }
    if reader.entries() == 0 {
        return Err(failure(format!(
            "the job has no output {path:?}; see scheduler fetch --list {}",
            args.id
        ))
        .into());
    }
    Ok(())
}

fn download(server: &Server, reader: &mut Reader, sink: &mut impl Sink) -> Result<(), ExitError> {
    while let Some(digest) = reader.wanted() {
        let chunk = exchange(server, &ClientRequest::get(format!("/api/v1/chunks/{digest}")))?;
        reader.feed(chunk.into(), sink).map_err(failure)?;
    }
    Ok(())
}

/// Prints one line for each entry.
struct Listing;

impl Sink for Listing {
    fn begin(&mut self, entry: &FileEntry) -> io::Result<bool> {
        let shown = |path: &Path| path.to_string_lossy().replace(char::is_control, "?");
        let (size, suffix) = match &entry.kind {
            EntryKind::File { size, .. } => (size.to_string(), String::new()),
            EntryKind::Link(target) => (String::new(), format!(" -> {}", shown(target))),
            _ => (String::new(), "/".to_owned()),
        };
        print(&format!("{:03o} {size:>12}  {}{suffix}\n", entry.mode, shown(&entry.path)));
        Ok(false)
    }

    fn write(&mut self, _: &[u8], _: bool) -> io::Result<()> {
        unreachable!("a listing wants no contents")
    }
}

/// Writes the file with this path to standard output, and counts its bytes.
struct Printer<'a> {
    path: &'a Path,
    bytes: u64,
}

impl Sink for Printer<'_> {
    fn begin(&mut self, entry: &FileEntry) -> io::Result<bool> {
        let is_the_file = entry.path == self.path && matches!(entry.kind, EntryKind::File { .. });
        if is_the_file {
            Ok(true)
        } else {
            Err(io::Error::other("--to - needs the PATH of one regular file"))
        }
    }

    fn write(&mut self, bytes: &[u8], _: bool) -> io::Result<()> {
        self.bytes += bytes.len() as u64;
        let mut out = io::stdout();
        match out.write_all(bytes).and_then(|()| out.flush()) {
            // The program that reads the pipe, such as `head`, has exited because it needs no more data.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
            written => written,
        }
    }
}
