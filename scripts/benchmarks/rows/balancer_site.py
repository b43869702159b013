"""The rows of a site as people configure it, beside nginx.

The site has HTTP/2 over TLS, an access log, compression and 30 routes, and shares the server with 100 other hosts. The
requests have the headers of a browser.
"""

import argparse
import gzip
import math
import random
import shutil
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks.clients import Http, finish, search, start_client
from benchmarks.loads import rates
from benchmarks.ratios import Sample
from benchmarks.servers import nginx
from benchmarks.setups import Setup, SlowSpecial
from benchmarks.testbed import CLIENT_CPUS, ClientTimer, CpuTimer, Server, Testbed, await_start

HEADERS = [
    "accept-encoding: gzip",
    "accept-language: en-GB,en;q=0.9",
    "user-agent: Mozilla/5.0 (X11; Linux x86_64) Gecko/20100101 Firefox/140.0",
    "cookie: session=" + "k" * 300,
    "referer: https://localhost/shop/list?page=2",
]
RANDOM_FILES = {"icon.png": 2000, "photo.jpg": 150_000, "film.mp4": 20_000_000}
TEXT_FILES = {"app.js": 100_000, "api.json": 2000, "page.html": 30_000}
LINKS = {"inner": "../images", "storage": "../../uploads", "link.png": "icon.png"}
ROUTES = [f"^/old{number}/.*\\.php$" for number in range(30)]
OTHER_HOSTS = [f"other{number}" for number in range(100)]
NGINX_FILES = """types {{ text/html html; text/javascript js; application/json json; }} default_type image/png;
  sendfile on; root {root};
"""
ORIGIN = """server {{
    listen 127.0.0.1:{port}; root {root}/static;
    location /ok {{ return 200 ok; }}
    # `mirror` makes nginx read the whole body before it responds.
    location /upload {{ client_body_buffer_size 1m; mirror /ok; error_page 404 405 =200 /ok; log_not_found off; }}
  }}
"""
NGINX_SITE = """gzip on; gzip_comp_level 4; gzip_types text/javascript application/json;
  ssl_protocols TLSv1.3; ssl_certificate "{cert}"; ssl_certificate_key "{key}";
  upstream origin {{ server 127.0.0.1:{origin}; keepalive 64; }}
  server {{
    {listen} backlog=4096 reuseport; server_name localhost; access_log access.log combined buffer=32k;
    {routes}
    location /static {{}}
    location = /static/app.js {{ gzip_static on; root {root}/compressed; }}
    location / {{
      proxy_pass http://origin; proxy_http_version 1.1; proxy_set_header Connection "";
      proxy_buffers 16 16k; client_body_buffer_size 256k;
    }}
  }}
"""
BALANCER_SITE = """port = 0
admin-port = 0
tls-port = {port}
tls-cert = "{cert}"
tls-key = "{key}"
access-log = "access.log"
[app.shop]
host = "localhost"
replica-address = "127.0.0.1:{origin}"
health-path = "/api.json"
compress = true
{routes}
[[app.shop.route]]
path = "/static"
files = "{root}"
link-targets = "{root.parent}/uploads"
"""


def site_root(bed: Testbed) -> Path:
    return bed.folder / "site"


def start_origin(bed: Testbed) -> Server:
    """Writes the files of the site, and starts the nginx that stands in for the application."""
    root, port = site_root(bed), bed.port()
    (root / "static").mkdir(parents=True)
    # Python's own source code serves as text that compresses like that of a real site.
    text, rng = Path(argparse.__file__).read_bytes(), random.Random(1)
    for name, size in (RANDOM_FILES | TEXT_FILES).items():
        (root / "static" / name).write_bytes(text[:size] if name in TEXT_FILES else rng.randbytes(size))
    # The balancer caches the compressed script, so nginx gets a compressed copy, in a directory that only it uses.
    (root / "compressed/static").mkdir(parents=True)
    (root / "compressed/static/app.js.gz").write_bytes(gzip.compress((root / "static/app.js").read_bytes(), 4))
    for directory in [root / "images", bed.folder / "uploads"]:
        directory.mkdir()
        shutil.copy(root / "static/icon.png", directory)
    for name, target in LINKS.items():
        (root / "static" / name).symlink_to(target)
    bed.folder.chmod(0o755)  # If root starts nginx, its workers run as another user.
    process = nginx(bed, (NGINX_FILES + ORIGIN).format(port=port, root=root), port, CLIENT_CPUS)
    await_start(process, lambda: Http(("127.0.0.1", port)).text("GET", "/ok"))
    return Server([process], port)


def site(bed: Testbed, name: str) -> Server:
    bed.origin = bed.origin or start_origin(bed)
    port, root, (cert, key) = bed.port(), site_root(bed), bed.certificate
    values = {"port": port, "root": root, "cert": cert, "key": key, "origin": bed.origin.port}
    if name == "balancer":
        routes = "".join(f"[[app.shop.route]]\npattern = '{route}'\nallow = '10.0.0.0/8'\n" for route in ROUTES)
        config = BALANCER_SITE.format(routes=routes, **values)
        config += "".join(f'[app.{host}]\nhost = "{host}.example"\nfiles = "{root}"\n' for host in OTHER_HOSTS)
        process = bed.serve([bed.tools[name], "serve", "--config", "site.toml"], port, {"site.toml": config})
    else:
        listen = f"listen 127.0.0.1:{port} ssl http2"
        routes = " ".join(f"location ~ {route} {{ deny all; }}" for route in ROUTES)
        config = (NGINX_FILES + NGINX_SITE).format(routes=routes, listen=listen, **values)
        config += "".join(f"server {{ {listen}; server_name {host}.example; }}\n" for host in OTHER_HOSTS)
        process = nginx(bed, config, port, bed.cpus)
    return Server([process], port, "http", "localhost", tls_port=port)


def visits(
    bed: Testbed,
    server: Server,
    path: str,
    typical_rate: int,
    connections: int = 8,
    streams: int = 1,
    upload: str = "",
    is_bulk: bool = False,
) -> Sample:
    def run(count: int) -> Sample:
        options = [f"-n{count}", f"-c{connections}", f"-m{streams}", *(f"-H{header}" for header in HEADERS)]
        options += ["-d", str(site_root(bed) / "static" / upload)] if upload else []
        client_timer = ClientTimer(bed, server) if is_bulk else None
        timer = CpuTimer(server)
        output, _ = finish(start_client(bed, [bed.tools["h2load"], *options, server.url(has_tls=True) + path]))
        assert f"status codes: {count} 2xx" in output and "Application protocol: h2" in output, output
        return rates(count, count / float(search(r"([\d.]+) req/s", output)[1]), timer.seconds(), client_timer)

    run(connections)
    return run(max(connections, math.ceil(bed.scaled(typical_rate) * bed.seconds)))


def load(path: str, typical_rate: int, **options: Any) -> partial[Sample]:
    return partial(visits, path=path, typical_rate=typical_rate, **options)


LOADS = [
    ("icon", "an icon of 2 kB", load("/static/icon.png", 60_000, streams=8)),
    ("photo", "a photo of 150 kB", load("/static/photo.jpg", 6000, streams=8, is_bulk=True)),
    ("download", "a download of 20 MB", load("/static/film.mp4", 60, connections=2, is_bulk=True)),
    ("script", "a script of 100 kB, compressed", load("/static/app.js", 1000, streams=4)),
    ("api", "an API reply of 2 kB, compressed", load("/api.json", 15_000, streams=4)),
    ("page", "a page of 30 kB, compressed", load("/page.html", 2500)),
    ("proxied-photo", "a photo from the application", load("/photo.jpg", 4000, streams=4, is_bulk=True)),
    ("upload", "an upload of 150 kB", load("/upload", 3000, connections=4, upload="photo.jpg", is_bulk=True)),
    ("visitors", "500 visitors with 10 icons each", load("/static/icon.png", 16_666, connections=500, streams=5)),
]
LINK_LOADS = [
    ("inner", "an icon behind an inner link", load("/static/inner/icon.png", 60_000, streams=8)),
    ("outside", "an icon in `link-targets`", load("/static/storage/icon.png", 60_000, streams=8)),
    ("file", "a link to an icon", load("/static/link.png", 60_000, streams=8)),
]
SETUPS = [
    Setup("a site", ["balancer", "nginx"], site, tools="nginx openssl", rows=[
        *(SlowSpecial(f"balancer-site-{name}", title, each, "h2load") for name, title, each in LOADS),
        *(SlowSpecial(f"balancer-link-{name}", title, each, "h2load") for name, title, each in LINK_LOADS),
    ]),
]  # fmt: skip
