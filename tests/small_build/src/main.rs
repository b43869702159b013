//! An echo server that prints its address, and exits with status 0 after SIGTERM.

use ringwise::net::TcpListener;
use ringwise::signal::unix::{SignalKind, signal};
use std::io;

#[ringwise::main]
async fn main() -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    ringwise::spawn(serve(listener));
    terminate.recv().await;
    Ok(())
}

async fn serve(listener: TcpListener) -> io::Result<()> {
    loop {
        let (mut client, _) = listener.accept().await?;
        ringwise::spawn(async move {
            while let Some(chunk) = client.next_chunk().await? {
                client.write_all(&chunk).await?;
            }
            io::Result::Ok(())
        });
    }
}
