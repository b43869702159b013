//! Starts and stops the partitions, and passes each request to the partition of its topic.

use crate::log::Log;
use ringwise::net::{TcpListener, TcpStream};
use ringwise::task::{cores, delay_shutdown, spawn, spawn_on, until_shutdown};
use ringwise::{fs, fs::File, shards::Sharded, signal, time::timeout};
use std::{io, net::SocketAddr, path::PathBuf, rc::Rc, time::Duration};

/// Bounds the memory for one client. A longer request gets an error, and ends the connection.
const LINE_BYTES_MAX: usize = 64 * 1024;

type Logs = Sharded<Rc<Log>>;

pub(crate) struct Config {
    pub(crate) address: SocketAddr,
    pub(crate) directory: PathBuf,
    pub(crate) partitions: usize,
    pub(crate) segment_bytes: u64,
}

/// Recovers all partitions, and then serves clients until SIGTERM or Ctrl-C.
pub(crate) async fn serve(config: Config) -> io::Result<()> {
    let _lock = claim_directory(&config).await?;
    let Config { address, directory, partitions, segment_bytes } = config;
    let open =
        async move |partition: usize| Log::open(directory.join(partition.to_string()), segment_bytes).await;
    let logs = Sharded::start(partitions, open).await?;
    for core in cores() {
        let logs = logs.clone();
        spawn_on(core, move || listen(address, logs)).await??;
    }
    println!("listening at {address}");
    signal::shutdown().await;
    logs.stop(async |log| log.close().await).await
}

/// Locks the directory for as long as the returned file is open, and checks its number of partitions.
async fn claim_directory(config: &Config) -> io::Result<File> {
    fs::create_dir_all_synced(&config.directory).await?;
    let directory = File::open(&config.directory).await?;
    // The kernel may need a moment to release the lock of a killed broker.
    let locked = timeout(Duration::from_secs(2), directory.lock()).await;
    locked.map_err(|_| io::Error::other("another broker uses the directory"))??;
    let path = config.directory.join("partitions");
    let count = config.partitions.to_string();
    let wanted = format!("{count} (format 2)");
    let stored = if fs::try_exists(&path).await? { fs::read_to_string(&path).await? } else { count.clone() };
    if stored == count {
        // The format keeps the broker of 0.1.6 out, which would find no records.
        fs::replace(path, wanted).await?;
    } else if stored != wanted {
        let stored = stored.trim_end_matches(" (format 2)");
        return Err(io::Error::other(format!("the directory has {stored} partitions; use that number")));
    }
    // A killed broker may have left a name that is not yet durable.
    directory.sync_all().await?;
    Ok(directory)
}

async fn listen(address: SocketAddr, logs: Logs) -> io::Result<()> {
    let listener = TcpListener::bind(address).await?;
    spawn(async move {
        while let Some(accepted) = until_shutdown(listener.accept()).await {
            match accepted {
                Ok((client, _)) => drop(spawn(delay_shutdown(serve_client(client, logs.clone())))),
                Err(error) => eprintln!("cannot accept a client: {error}"),
            }
        }
    });
    Ok(())
}

async fn serve_client(mut client: TcpStream, logs: Logs) -> io::Result<()> {
    // The loop ends at a shutdown, or at the end of the input.
    while let Some(line) = until_shutdown(client.next_line(LINE_BYTES_MAX)).await.and_then(Result::transpose)
    {
        let reply = match line {
            Ok(line) => execute(&line, &logs).await,
            Err(error) => return client.write_all(format!("ERR {error}\n").as_bytes()).await,
        };
        match reply {
            Ok(reply) => client.write_all(reply.as_bytes()).await?,
            // The logs are stopping. A client that keeps sending would otherwise delay the shutdown.
            Err(error) if error.kind() == io::ErrorKind::NotConnected => break,
            Err(error) => client.write_all(format!("ERR {error}\n").as_bytes()).await?,
        }
    }
    Ok(())
}

async fn execute(line: &[u8], logs: &Logs) -> io::Result<String> {
    let line = str::from_utf8(line).map_err(io::Error::other)?;
    match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
        ["PUB", topic, key, value] if !topic.is_empty() && !key.is_empty() => {
            let record = format!("{topic} {key} {value}");
            let offset = logs.call(topic, async move |log| log.publish(&record).await).await?;
            Ok(format!("OK {offset}\n"))
        }
        ["READ", topic, offset] => {
            let (name, offset) = (topic.to_owned(), offset.parse().map_err(io::Error::other)?);
            let found = logs.call(topic, async move |log| log.read(name, offset).await).await?;
            Ok(found.map_or("END\n".into(), |record| format!("RECORD {record}\n")))
        }
        _ => Err(io::Error::other("expected PUB TOPIC KEY VALUE, or READ TOPIC OFFSET")),
    }
}
