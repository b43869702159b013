//! A TCP proxy on all cores: `proxy 127.0.0.1:6432 localhost:5432`.

use ringwise::app::App;
use ringwise::net::{TcpStream, copy_bidirectional};

fn main() -> ringwise::Result {
    let mut arguments = std::env::args().skip(1);
    let (address, target) = arguments.next().zip(arguments.next()).ok_or("usage: proxy ADDRESS TARGET")?;
    let app = App::new().accept(address, async move |mut client, _| {
        let mut server = TcpStream::connect(&target).await?;
        copy_bidirectional(&mut client, &mut server).await?;
        Ok(())
    });
    ringwise::Runtime::new(app).serve()
}
