//! Prints the next number of a sequence, and repeats none even after a power cut: `sequence DIRECTORY`. Run one at a time.

use ringwise::app::{App, Result};
use ringwise::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

async fn load(directory: &Path) -> Result<u64> {
    match fs::read(directory.join("last")).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
        bytes => Ok(String::from_utf8(bytes?)?.parse().map_err(|_| "the stored number is damaged")?),
    }
}

/// Replaces the stored number atomically.
async fn store(directory: &Path, number: u64) -> io::Result<()> {
    let file = File::create(directory.join("next")).await?;
    file.write_all_at(number.to_string().as_bytes(), 0).await?;
    file.sync_data().await?;
    fs::rename(directory.join("next"), directory.join("last")).await?;
    fs::sync_dir(directory).await
}

fn main() -> ringwise::Result {
    let directory = PathBuf::from(std::env::args_os().nth(1).ok_or("usage: sequence DIRECTORY")?);
    let app = App::new().main(async move |_| {
        fs::create_dir_all_synced(&directory).await?;
        let number = load(&directory).await? + 1;
        store(&directory, number).await?;
        println!("{number}");
        Ok(())
    });
    ringwise::Runtime::new(app).serve()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringwise::app::AppService;
    use ringwise::{NodeId, sim};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
    use std::time::Duration;

    type Sim = sim::Simulation<AppService>;

    /// Takes numbers in a loop, while the node crashes at random times.
    fn check(
        crash: fn(&mut Sim, NodeId),
        store: impl AsyncFn(&Path, u64) -> io::Result<()> + Send + Sync + 'static,
    ) {
        let issued = Arc::new(AtomicU64::new(0));
        let last = issued.clone();
        let app = App::new().main(async move |_| {
            loop {
                let number = load(Path::new(".")).await? + 1;
                store(Path::new("."), number).await?;
                assert!(last.swap(number, Relaxed) < number, "a number was repeated");
            }
        });
        sim::seeds(10).run(app, |sim: &mut Sim| {
            for _ in 0..30 {
                let uptime = Duration::from_micros(sim.workload().below(20_000));
                sim.run_for(uptime);
                crash(sim, NodeId(0));
                sim.restart(NodeId(0));
            }
            assert!(issued.swap(0, Relaxed) > 0);
        });
    }

    async fn write_next(number: u64) -> io::Result<File> {
        let file = File::create("next").await?;
        file.write_all_at(number.to_string().as_bytes(), 0).await.map(|()| file)
    }

    #[test]
    fn power_cuts_repeat_no_number() {
        check(Sim::power_cut, store);
    }

    #[test]
    #[should_panic = "the stored number is damaged"]
    fn missing_sync_of_the_file_is_caught() {
        check(Sim::power_cut, async |directory, number| {
            write_next(number).await?;
            fs::rename("next", "last").await?;
            fs::sync_dir(directory).await
        });
    }

    #[test]
    #[should_panic = "a number was repeated"]
    fn missing_sync_of_the_directory_is_caught() {
        check(Sim::power_cut, async |_, number| {
            write_next(number).await?.sync_data().await?;
            fs::rename("next", "last").await
        });
    }

    #[test]
    fn kills_need_no_sync() {
        check(Sim::kill, async |_, number| {
            write_next(number).await?;
            fs::rename("next", "last").await
        });
    }
}
