//! The servers on Ringwise, with its default settings.

use crate::bulk;
use crate::files::{self, FileSender, TestFile};
use crate::http;
use crate::server::Workload;
use hyper_util::rt::TokioIo;
use ringwise::app::{App, Core, TcpStream, copy_bidirectional};
use std::{io, net::SocketAddr};

pub fn serve(address: SocketAddr, workload: Workload) -> ringwise::Result {
    let app = match workload {
        Workload::Echo => App::new().accept(address, async |mut client, _| {
            while let Some(chunk) = client.next_chunk().await? {
                client.write_all(&chunk).await?;
            }
            Ok(())
        }),
        Workload::Http => App::new().accept(address, async |client, _| {
            // The other runtimes also drop the errors of their tasks.
            let _ = http::serve(TokioIo::new(client)).await;
            Ok(())
        }),
        Workload::File(file) => {
            App::new().accept(address, async move |client, _| files::serve(client, file).await)
        }
        Workload::Bulk(direction) => {
            App::new().accept(address, async move |client, _| bulk::serve(client, direction).await)
        }
        Workload::Proxy(upstream, _) => App::new().accept(address, async move |mut client, core| {
            let mut server = core.connect(upstream).await?;
            copy_bidirectional(&mut client, &mut server).await.map(drop)
        }),
    };
    ringwise::Runtime::new(app).serve()
}

impl bulk::Stream for TcpStream {
    async fn receive(&mut self, mut buffer: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        (self.read(&mut buffer).await, buffer)
    }

    async fn send(&mut self, bytes: &'static [u8]) -> io::Result<()> {
        self.write_all(bytes).await
    }
}

impl FileSender for TcpStream {
    async fn send_file(&mut self, file: TestFile, mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        let opened = Core::current().open_file(file.path).await?;
        for offset in file.offsets() {
            opened.read_exact_at(&mut buffer, offset).await?;
            self.write_all(&buffer).await?;
        }
        Ok(buffer)
    }
}
