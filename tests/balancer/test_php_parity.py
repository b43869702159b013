"""Sends the same requests to one php-fpm through the balancer and through nginx with Debian's stock configuration for PHP.

Everything that the script receives, and the status, headers and body that the visitor receives, must be equal, apart from the
differences that this module lists.
"""

import base64
import email.utils
import glob
import hashlib
import json
import subprocess
import urllib.parse

import pytest
from support.certificates import Authority
from support.ports import address, free_ports
from support.timeouts import WAIT_SECONDS_MAX
from support.web_servers import start_server

from balancer.routed import configured, text_of
from balancer.server import Balancer

FPM = "[global]\nerror_log = /dev/null\n[www]\nlisten = 127.0.0.1:{php}\npm = static\npm.max_children = 2\n"
NGINX = r"""
daemon off; master_process off; pid nginx.pid; error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path temp; fastcgi_temp_path temp; proxy_temp_path temp; scgi_temp_path temp; uwsgi_temp_path temp;
    server {{
        listen 127.0.0.1:{plain}; listen [::1]:{plain}; listen 127.0.0.1:{secure} ssl http2;
        ssl_certificate {pair.cert}; ssl_certificate_key {pair.key};
        server_name localhost; root {root}; index index.php;
        location / {{ try_files $uri $uri/ /index.php$is_args$args; }}
        location = /private.php {{
            auth_basic blog; auth_basic_user_file users;
            include /etc/nginx/snippets/fastcgi-php.conf; fastcgi_pass 127.0.0.1:{php};
        }}
        location ~ \.php(/|$) {{ include /etc/nginx/snippets/fastcgi-php.conf; fastcgi_pass 127.0.0.1:{php}; }}
    }}
}}
"""
CONFIG = """
listen = ["127.0.0.1", "::1"]
[app.blog]
replica-address = "127.0.0.1:{php}"
replica-protocol = "fastcgi"
files = "site"
[[app.blog.route]]
path = "=/private.php"
basic-auth-file = "users"
"""
# The description is a header, so that HEAD has it too.
DESCRIBE = """<?php
unset($_SERVER["REQUEST_TIME"], $_SERVER["REQUEST_TIME_FLOAT"]);
$files = array_map(fn($file) => md5_file($file["tmp_name"]), $_FILES);
$input = ["body" => md5(file_get_contents("php://input")), "parsed" => [$_GET, $_POST, $_COOKIE, $files]];
header("Seen: " . json_encode($_SERVER + $input, JSON_INVALID_UTF8_SUBSTITUTE));
"""
RESPOND = '<?php foreach ($_GET["lines"] ?? [] as $line) header($line, false); echo "hello";'

TRANSPORTS = {
    "http1.0": ("http", "127.0.0.1", "--http1.0"),
    "http1.1": ("http", "127.0.0.1", "--http1.1"),
    "ipv6": ("http", "[::1]", "--http1.1"),
    "tls": ("https", "127.0.0.1", "--http1.1"),
    "http2": ("https", "127.0.0.1", "--http2"),
}
BINARY = ["-HContent-Type: application/octet-stream", "--data-binary", "@body"]
MULTIPART = '--b\r\nContent-Disposition: form-data; name="f"; filename="a"\r\n\r\ntext\r\n--b--\r\n'

# A request is a target, options of curl, and the values that only the balancer gives the script.
REQUESTS = [
    *(
        (target, [], {})
        for target in ["/", "/?", "/admin/?a=1&b[]=%20+", "/2026/caf%C3%A9?p=2", "//admin/../%61pi.php"]
    ),
    *((f"/api.php{info}", [], {}) for info in ["/", "/a%20b/c?d", "/a.php/b", "/a%2Fb//c", "/a;b+%25%3F"]),
    *(("/api.php", [option], {}) for option in ["--head", "-XOPTIONS", "-XDELETE", "-XPROPFIND", "-XPOST"]),
    ("/api.php", ["-d", "a=1&b=2"], {}),
    ("/api.php", ["-d", ""], {}),
    ("/api.php", ["-XPUT", *BINARY], {}),
    ("/api.php", ["-XGET", *BINARY], {}),
    ("/api.php", ["-HContent-Type: multipart/form-data; boundary=b", "--data-binary", MULTIPART], {}),
    ("/", ["-HEmpty;", "-HX_Under: 1", "-HX.Dot: 1", "-HProxy: a", "-HX-Name: für", "-HHttps: on"], {}),
    ("/", ["-HAuthorization: Bearer a", "-HAccept-Encoding: gzip", "-HRange: bytes=1-", '-HIf-None-Match: "a"'], {}),
    ("/private.php", ["-uanna:secret"], {"HTTP_X_FORWARDED_USER": "anna"}),
    # nginx passes on a name that nobody has checked.
    ("/", ["-uroot:guess"], {"REMOTE_USER": ""}),
    # nginx joins repeated headers only since version 1.23.
    ("/", ["-HX-List: a", "-HX-List: b"], {"HTTP_X_LIST": "a, b"}),
    (
        "/",
        ["-HCookie: a=1", "-HCookie: b=2"],
        {"HTTP_COOKIE": "a=1; b=2", "parsed": [[], [], {"a": "1", "b": "2"}, []]},
    ),
    # The name and the port are those that the visitor has used, so that links also work behind a forwarded port.
    ("/", ["-HHost: Blog.Example:81"], {"SERVER_NAME": "blog.example", "SERVER_PORT": "81"}),
    # A script gets no headers about the client's connection, and the length of a body in place of its framing.
    ("/api.php", ["-HExpect: 100-continue", "--expect100-timeout", "0.01", *BINARY], {"HTTP_EXPECT": None}),
    ("/", ["-HConnection: close", "-HTE: trailers"], {"HTTP_CONNECTION": None, "HTTP_TE": None}),
    (
        "/api.php",
        ["-HTransfer-Encoding: chunked", *BINARY],
        {"HTTP_TRANSFER_ENCODING": None, "HTTP_CONTENT_LENGTH": "100000"},
    ),
]
RESPONSES = [
    [],
    ["Content-Length: 5"],
    ["Content-Length: 3"],
    ["Location: /new?a"],
    ["Location: https://other.example/", "Status: 301"],
    ["Location: new", "Status: 201 Created"],
    ["HTTP/1.1 404 Not Here"],
    ["Status: 204"],
    ["Status: 304", 'ETag: "a"'],
    ["Status: 206", "Content-Range: bytes 0-4/9", "Accept-Ranges: bytes"],
    ["Status: 401", "WWW-Authenticate: Basic", "WWW-Authenticate: Bearer"],
    ["Status: 503", "Retry-After: 9"],
    ["Set-Cookie: a=1", "Set-Cookie: b=2", "Vary: Cookie", "Vary: Origin", "Link: </a>", "X-Empty:", "X_Under: 1"],
    ["Cache-Control: max-age=60", "Expires: 0", "Last-Modified: Thu, 01 Jan 2026 00:00:00 GMT", "Refresh: 1; url=/"],
    ["Content-Type: text/plain; charset=latin1", 'Content-Disposition: attachment; filename="für"'],
    ["Content-Type:", "Content-Encoding: br"],
    ["Date: Thu, 01 Jan 2026 00:00:00 GMT"],
    ["Connection: close", "Keep-Alive: timeout=1"],
    ["X-Accel-Buffering: no", "X-Accel-Expires: 0", "X-Accel-Limit-Rate: off", "X-Accel-Charset: utf-8"],
]


@pytest.fixture(scope="module")
def site():
    php, plain, secure = free_ports(3)
    authority = Authority()
    pair = authority.issue("server")
    with configured(CONFIG.format(php=php)) as blog:
        for name in ["index.php", "admin/index.php", "api.php", "private.php"]:
            blog.write(f"site/{name}", DESCRIBE)
        blog.write("site/respond.php", RESPOND)
        blog.write("body", text_of(100_000))
        blog.write("users", b"anna:{SHA}" + base64.b64encode(hashlib.sha1(b"secret").digest()))
        root = blog.folder.resolve() / "site"
        blog.write("nginx.conf", NGINX.format(php=php, plain=plain, secure=secure, pair=pair, root=root))
        (blog.folder / "fastcgi.conf").symlink_to("/etc/nginx/fastcgi.conf")
        fpm = [max(glob.glob("/usr/sbin/php-fpm*")), "--nodaemonize", "--allow-to-run-as-root", "--no-php-ini"]
        start_server([*fpm, "--fpm-config", blog.write("fpm.conf", FPM.format(php=php))], php)
        start_server(["nginx", "-p", blog.folder, "-c", "nginx.conf"], secure)
        options = ["--config", "balancer.toml", "--tls-port", "0", *pair.server_options()]
        with Balancer(*options, folder=blog.folder) as balancer:
            blog.ports = {"http": [balancer.http[1], plain], "https": [address(balancer.keys["tls"])[1], secure]}
            blog.authority = authority
            yield blog


def exchange(site, transport, port, target, options):
    """Returns the response and the script's view as one dictionary, in which the ports are replaced by names."""
    scheme, ip, version = TRANSPORTS[transport]
    command = ["curl", "-sSi", "--path-as-is", "--noproxy", "*", "--cacert", site.authority.cert, version, *options]
    command += ["-w", "%{stderr}%{local_port}", "--connect-to", f"::{ip}:", f"{scheme}://localhost:{port}{target}"]
    done = subprocess.run(
        command, cwd=site.folder, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=True
    )
    *_, head, body = done.stdout.replace(f'{port}"', 'PORT"').replace(f'"{done.stderr}"', '"OWN"').split("\n\n")
    status, *lines = head.splitlines()
    found = {"status": status.split()[:2], "content": body}
    for line in lines:
        name, _, value = line.partition(":")
        found.setdefault(name.lower(), []).append(value.strip())
    # Only a script's own date is the same in both responses.
    found["date"] = [
        email.utils.parsedate_to_datetime(date).timestamp() == 1767225600 for date in found.get("date", [])
    ]
    return {**json.loads(found.pop("seen", ["{}"])[0]), **found}


def differences(site, transport, target, options, own):
    scheme, ip, _ = TRANSPORTS[transport]
    ours, expected = (exchange(site, transport, port, target, options) for port in site.ports[scheme])
    expected |= {"server": None, "via": ["1.1 ringwise"]}
    # The balancer omits the header if it states the default of the client's version.
    if expected.get("connection") == ["close" if transport == "http1.0" else "keep-alive"]:
        expected["connection"] = None
    # nginx removes the type of an empty response only in HTTP/2.
    if expected["status"][1] == "204":
        expected["content-type"] = None
    # In HTTP/2, the end of the stream shows that a POST is empty.
    if transport == "http2" and options == ["-XPOST"]:
        expected |= {"CONTENT_LENGTH": "0", "HTTP_CONTENT_LENGTH": "0"}
    if not target.startswith("/respond.php"):
        expected |= {
            "SERVER_SOFTWARE": "ringwise",
            # Scripts get the same forwarding headers as other replicas.
            "HTTP_X_FORWARDED_FOR": ip.strip("[]"),
            "HTTP_X_FORWARDED_PROTO": scheme,
            "HTTP_X_FORWARDED_HOST": expected["HTTP_HOST"],
            "HTTP_VIA": "2.0 ringwise" if transport == "http2" else "1.1 ringwise",
            # Debian's snippet shortens the URI as a side effect of `try_files`, and sends an empty PATH_INFO.
            "DOCUMENT_URI": expected["DOCUMENT_URI"] + expected["PATH_INFO"],
            "PATH_INFO": expected["PATH_INFO"] or None,
        }
    expected |= own
    names = [name for name in ours | expected if ours.get(name) != expected.get(name)]
    return [f"{target} {options}: {name} is {ours.get(name)!r}, not {expected.get(name)!r}" for name in names]


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_script_receives_the_same_as_from_nginx(site, transport, full):
    found = []
    for target, options, own in REQUESTS if full or transport == "http1.1" else REQUESTS[::6]:
        if transport != "http1.0" or "HTTP_TRANSFER_ENCODING" not in own:
            found += differences(site, transport, target, options, own)
    assert not found, "\n".join(found)


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_visitor_receives_the_same_as_from_nginx(site, transport, full):
    found = []
    for lines in RESPONSES if full or transport == "http1.1" else RESPONSES[:2]:
        target = "/respond.php?" + urllib.parse.urlencode({"lines[]": lines}, doseq=True)
        for options in [[], ["--head"]]:
            found += differences(site, transport, target, options, {})
    assert not found, "\n".join(found)
