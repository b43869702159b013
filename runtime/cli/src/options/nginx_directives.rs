//! The balancer's equivalents of the directives of nginx and Caddy, for the error about an unknown key.

/// Each entry has the names of some directives, and the advice. A final `*` matches any text, and the first matching entry applies.
const DIRECTIVES: &[(&str, &str)] = &[
    ("http server", "each server is a section that begins with [app.NAME]"),
    ("server-name", "use host in an [app.NAME] section"),
    ("location handle", "each location is a table [[app.NAME.route]] with a path or a pattern"),
    (
        "proxy-pass reverse-proxy upstream",
        "use replica-address in a section, and app = \"NAME\" in a route that leads to another section",
    ),
    ("fastcgi-pass php-fastcgi", "use replica-address with replica-protocol = \"fastcgi\""),
    ("grpc-pass", "use replica-address with replica-protocol = \"http2\""),
    (
        "uwsgi-* scgi-*",
        "this protocol is not supported; let the application speak HTTP, and use replica-address",
    ),
    ("root file-server", "use files"),
    ("alias", "use files with strip-path = true"),
    ("handle-path", "use a route with path and strip-path = true"),
    ("try-files", "use fallback, without $uri and $uri/"),
    ("fastcgi-index", "use index"),
    ("return redir", "use respond, body or location in a route, or redirect"),
    ("if map set limit-except", "use routes with the conditions method, header or query"),
    ("proxy-set-header header-up", "use request-header = \"Name: value\""),
    ("add-header more-set-headers header-down", "use response-header = \"Name: value\""),
    ("proxy-hide-header fastcgi-hide-header more-clear-headers", "use response-header = \"-Name\""),
    ("expires", "use response-header = \"Cache-Control: max-age=SECONDS\""),
    ("default-type types", "use content-type for a body, or file-header = \"Content-Type: TYPE\""),
    ("proxy-redirect", "use rewrite-redirects, or response-header = \"~Location: ^OLD -> NEW\""),
    ("proxy-cookie-*", "use response-header = \"~Set-Cookie: OLD -> NEW\""),
    ("client-max-body-size request-body", "use body-max, with a size such as \"10mb\""),
    ("client-body-timeout", "use body-timeout"),
    ("client-header-timeout", "use head-timeout"),
    ("large-client-header-buffers", "use head-max"),
    ("keepalive-timeout", "use idle-timeout"),
    ("proxy-connect-timeout fastcgi-connect-timeout", "use connect-timeout"),
    ("proxy-read-* proxy-send-* fastcgi-read-* fastcgi-send-* send-timeout", "use response-timeout"),
    ("proxy-buffering fastcgi-buffering", "use response-buffering"),
    ("proxy-request-buffering fastcgi-request-buffering", "use request-buffering"),
    ("gzip* brotli* encode", "use compress = true"),
    ("auth-basic* basic-auth basicauth", "use basic-auth-file"),
    ("auth-request*", "use forward-auth and forward-auth-headers"),
    ("limit-req*", "use rate-limit and rate-limit-burst"),
    ("limit-conn*", "use max-connections-per-address"),
    ("set-real-ip-from real-ip-* proxy-protocol", "use trusted-proxy and client-ip-from"),
    ("ip-hash hash sticky", "use key, such as key = \"client-ip\""),
    ("least-conn", "use ring = \"p2c\""),
    ("ssl ssl-certificate*", "use tls-cert, tls-key and tls-port, or acme-email"),
    ("ssl-client-certificate ssl-verify-client", "use tls-client-ca"),
    ("proxy-ssl-*", "use an https:// address, with tls-ca and tls-server-name"),
    ("import", "use include, for files of [app.NAME] sections"),
    (
        "autoindex* sub-filter* ssi limit-rate* proxy-cache* fastcgi-cache* proxy-intercept-errors fastcgi-intercept-errors satisfy mirror",
        "the balancer does not have this feature",
    ),
    (
        "events worker-processes worker-connections sendfile tcp-nopush tcp-nodelay keepalive server-tokens charset resolver error-log \
         log-not-found ssl-* proxy-http-version proxy-buffer* proxy-busy-* proxy-next-upstream* fastcgi-buffer* fastcgi-split-path-info \
         client-body-buffer-size open-file-cache* absolute-redirect port-in-redirect",
        "the balancer does not need this directive, so omit it",
    ),
];

/// Returns `; ADVICE` if `key`, in its plain form, is a directive.
pub(super) fn advice(key: &str) -> Option<String> {
    let is_match = |name: &str| name.strip_suffix('*').map_or(name == key, |start| key.starts_with(start));
    let (_, advice) = DIRECTIVES.iter().find(|(names, _)| names.split(' ').any(is_match))?;
    Some(format!("; {advice}"))
}
