//! Configures nginx for the benchmarks that compare our programs with it.

use super::record::write_all;
use std::path::Path;
use std::process::Command;

/// Writes a configuration for a single nginx process without an access log, and appends nginx's arguments to `command`.
/// All paths are inside `folder`, so nginx does not need root.
pub(super) fn nginx(
    command: &mut Command,
    folder: &Path,
    name: &str,
    server: &str,
    http: &str,
) -> Result<(), String> {
    let text = format!(
        "daemon off;\nmaster_process off;\nworker_processes 1;\nworker_rlimit_nofile 20000;\n\
         error_log stderr crit;\npid {name}.pid;\n\
         events {{ worker_connections 19500; multi_accept on; use epoll; }}\n\
         http {{\n  access_log off;\n  tcp_nodelay on;\n  keepalive_requests 1000000000;\n  \
         keepalive_timeout 600s;\n  default_type text/plain;\n  client_body_temp_path {name}-body;\n  \
         proxy_temp_path {name}-proxy;\n  fastcgi_temp_path {name}-fastcgi;\n  uwsgi_temp_path {name}-uwsgi;\n  \
         scgi_temp_path {name}-scgi;\n  {http}\n  server {{ {server} }}\n}}\n"
    );
    let file = format!("{name}.conf");
    write_all(folder, &[(&file, text)])?;
    command.args(["nginx", "-e", "stderr", "-p"]).arg(folder).arg("-c").arg(folder.join(file));
    Ok(())
}
