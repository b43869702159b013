//! Serves a backup of the tables of any app at `/backup`. With a third argument, it first restores that file.

use ringwise::Runtime;
use ringwise::app::{App, Core, Request, Response, Result};

async fn backup(_: Request, core: Core) -> Result {
    Ok(Response::bytes("application/octet-stream", core.backup().await?))
}

fn app(address: &str) -> App {
    App::new().listen(address).get("/backup", backup)
}

fn main() -> ringwise::Result {
    match &std::env::args().collect::<Vec<_>>()[..] {
        [_, address, directory] => Runtime::new(app(address)).data(directory).serve(),
        [_, address, directory, file] => {
            Runtime::new(app(address).restore(std::fs::read(file)?)).data(directory).serve()
        }
        _ => Err("usage: table_backup ADDRESS DIRECTORY [BACKUP]".into()),
    }
}
