"""Serves Flask, Express and nginx with one configuration file, and visits them with Chromium over HTTPS and HTTP/2.

The certificates come from Pebble, a test ACME server. Chromium verifies them against a trust store that the test
creates.

By default, the balancer starts with certificates that are due for renewal, and Pebble is paused until clients are
sending requests. With `--full`, the balancer starts without certificates and gets them from Pebble. They are valid for
one minute, and the test waits for their renewal.
"""

import base64
import collections
import signal
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.browser import Browser
from support.certificates import EC, openssl
from support.waiting import until
from support.web_servers import start_server

from balancer.acme import Site, get
from balancer.applications import NGINX

pytestmark = pytest.mark.usefixtures("example_hosts")

CONFIG = """
listen = "0.0.0.0"
acme-email = "admin@shop.example"

[app.shop]
host = ["shop.example", "www.shop.example"]
replica-command = "gunicorn --bind {host}:{port} app:app"
replica-directory = "/srv/shop/current"
replica-env-file = "/srv/shop/env"
replicas = 3
key = "cookie"

[app.api]
host = "shop.example"
path = "/api"
replica-command = "node server.js"

[app.blog]
host = "blog.example"
replica-address = "127.0.0.1:2368"
"""

FLASK = """
import os
from flask import Flask, request

app = Flask(__name__)

@app.get("/")
def home():
    return f'''<h1>{os.environ["SHOP_NAME"]}</h1><p>Flask sees {request.url}</p><p id="api"></p>
        <iframe src="https://blog.example/"></iframe>
        <script>fetch("/api/url").then(async (response) => api.innerText = await response.text())</script>'''

@app.get("/replica")
def replica():
    return os.environ["PORT"]
"""

EXPRESS = """
const app = require("express")().set("trust proxy", true);
app.get("/api/url", (request, response) => response.send(`Express sees ${request.protocol}://${request.hostname}`));
const server = app.listen(process.env.PORT, process.env.HOST);
new (require("ws").WebSocketServer)({ server }).on("connection", (ws) => ws.on("message", (text) => ws.send(`${text}`)));
"""

# Keeps a WebSocket open, and sends requests on Chromium's HTTP/2 connection until `isDone` is set.
BROWSER_LOAD = """
var isDone = false;
var socket = new WebSocket("wss://shop.example/api/echo");
var load = Promise.all(["/replica", "/replica", "/api/url"].map(async (path) => {
    const seen = new Set();
    do {
        const response = await fetch(path, { cache: "no-store" });
        seen.add(`${response.status} ${await response.text()}`);
    } while (!isDone);
    return [...seen];
}));
new Promise((resolve) => socket.onopen = () => resolve(true));
"""
ECHO = "new Promise((resolve) => { socket.onmessage = (event) => resolve(event.data); socket.send('still open'); })"

DJANGO_CONFIG = """
listen = "0.0.0.0"
acme-email = "admin@shop.example"
state-directory = "state"

[app.shop]
host = "shop.example"
replica-command = "gunicorn --bind unix:{socket} shop.wsgi"
replica-directory = "/srv/shop/current"
replicas = 1
release-command = "python manage.py migrate"
compress = true
body-max = "50mb"

[[app.shop.route]]
path = ["/static", "/favicon.ico"]
files = "/srv/shop/current/public"

[[app.shop.route]]
path = "/admin"
allow = ["127.0.0.0/8"]
basic-auth-file = "/srv/shop/htpasswd"

[app.docs]
host = "blog.example"
files = "/srv/docs"
fallback = "/index.html"
"""
DJANGO_SETTINGS = """
DEBUG = False
ALLOWED_HOSTS = ["shop.example"]
STATIC_ROOT = BASE_DIR / "public/static"
SECURE_SSL_REDIRECT = True
"""

PATHS = {"shop.example": "/api/url", "www.shop.example": "/", "blog.example": "/"}
DAY_SECONDS = 86400

OPENSSL_CA = """
[old]
database = index
new_certs_dir = .
rand_serial = yes
default_md = sha256
copy_extensions = copy
policy = names
[names]
commonName = supplied
"""


@pytest.fixture
def config(applications, monkeypatch):
    """Creates the applications' files, runs nginx, and returns the balancer's configuration."""
    monkeypatch.chdir(applications)
    Path("shop/current").mkdir(parents=True)
    Path("shop/current/app.py").write_text(FLASK)
    Path("shop/env").write_text('SHOP_NAME="The apple shop"\n')
    Path("server.js").write_text(EXPRESS)
    Path("blog.conf").write_text(NGINX.replace("PORT", "2368"))
    start_server(["nginx", "-p", ".", "-c", "blog.conf"], 2368)
    return CONFIG.replace("/srv", str(applications))


def store_old_certificates(site):
    """Stores certificates that have a day left, so they are due for renewal but cannot expire during the test."""
    hosts = Path("state/acme/localhost_14000_dir/hosts")
    hosts.mkdir(parents=True)
    Path("index").touch()
    Path("ca.conf").write_text(OPENSSL_CA)
    start = time.strftime("%y%m%d%H%M%SZ", time.gmtime(time.time() - 89 * DAY_SECONDS))
    signer = ["ca", "-batch", "-config", "ca.conf", "-name", "old", "-cert", site.ca.cert, "-keyfile", site.ca.key]
    for host in PATHS:
        names = ["-subj", f"/CN={host}", "-addext", f"subjectAltName=DNS:{host}"]
        openssl("req", "-newkey", *EC, "-nodes", "-keyout", "key", *names, "-out", "request")
        certificate = openssl(*signer, "-in", "request", "-startdate", start, "-days", 1, "-notext")
        (hosts / f"{host}.pem").write_bytes(Path("key").read_bytes() + certificate)


def trust_in_chromium(monkeypatch, site, *roots):
    """Puts the certificates `roots` into an NSS database in a new `HOME`, so that the next Chromium trusts them."""
    monkeypatch.setenv("HOME", tempfile.mkdtemp(dir=site.folder))
    database = Path.home() / ".pki/nssdb"
    database.mkdir(parents=True)
    certutil = ["certutil", "-d", f"sql:{database}"]
    subprocess.run([*certutil, "-N", "--empty-password"], check=True)
    for index, root in enumerate(roots):
        subprocess.run([*certutil, "-A", "-a", "-n", f"root{index}", "-t", "C,,"], input=root, text=True, check=True)


def visit(browser, host, text):
    """Opens the host over plain HTTP, and expects to arrive at HTTPS with HTTP/2."""
    result = browser.ask("Page.navigate", url=f"http://{host}/")
    assert "errorText" not in result, result
    browser.until(f"location.href == 'https://{host}/' && document.body?.innerText.includes('{text}')", host)
    assert browser.value("performance.getEntriesByType('navigation')[0].nextHopProtocol") == "h2"


def request_until(done, site, host, counts):
    """Makes each request on a new, verified connection, and counts the requests for each certificate."""
    while not done.is_set():
        connection = site.secure(host)
        connection.connect()
        serial = connection.sock.getpeercert()["serialNumber"]
        assert get(connection, PATHS[host]).status == 200
        counts[serial] += 1


def renew_under_load(site, pebble, full):
    done = threading.Event()
    counts = {host: collections.Counter() for host in PATHS}
    with ThreadPoolExecutor(len(PATHS)) as pool:
        clients = [pool.submit(request_until, done, site, host, counts[host]) for host in PATHS]
        try:
            until(lambda: all(counts.values()), "each host should answer with its old certificate")
            pebble.send_signal(signal.SIGCONT)
            if full:
                time.sleep(max(0, site.certificates()["shop.example"]["next_attempt_at"] - time.time()))
            until(lambda: all(len(each) > 1 for each in counts.values()), site.certificates)
        finally:
            done.set()
            for client in clients:
                client.result()


def test_three_sites_in_chromium_through_a_renewal(config, monkeypatch, full):
    site = Site(f'state-directory = "state"\n{config}')
    with site.pebble(lifetime_seconds=60 if full else DAY_SECONDS) as pebble:
        trust_in_chromium(monkeypatch, site, site.root, Path(site.ca.cert).read_text())
        if not full:
            store_old_certificates(site)
            pebble.send_signal(signal.SIGSTOP)
        with site.balancer():
            site.wait_for("valid", *PATHS)
            with Browser("--no-proxy-server") as browser:
                visit(browser, "shop.example", "The apple shop")
                assert browser.value(BROWSER_LOAD)
                renew_under_load(site, pebble, full)
                [first], [second], [api] = browser.value("isDone = true; load")
                assert first == second and first.startswith("200 "), "the cookie should keep one replica"
                assert api == "200 Express sees https://shop.example"
                assert browser.value(ECHO) == "still open"
            trust_in_chromium(monkeypatch, site, site.root)
            with Browser("--no-proxy-server") as browser:
                visit(browser, "blog.example", "hello from a file")
                visit(browser, "www.shop.example", "Flask sees https://www.shop.example/")
                visit(browser, "shop.example", "Express sees https://shop.example")
                browser.picture("sites.png")


def test_django_with_its_files_and_a_protected_admin_in_chromium(applications, monkeypatch):
    monkeypatch.chdir(applications)
    project = Path("shop/current")
    project.mkdir(parents=True)
    subprocess.run([sys.executable, "-m", "django", "startproject", "shop", "."], cwd=project, check=True)
    with (project / "shop/settings.py").open("a") as settings:
        settings.write(DJANGO_SETTINGS)
    manage = [sys.executable, project / "manage.py"]
    subprocess.run([*manage, "collectstatic", "--noinput"], check=True)
    Path("shop/htpasswd").write_bytes(b"anna:" + openssl("passwd", "-apr1", "secret"))
    Path("docs").mkdir()
    Path("docs/index.html").write_text("<h1>The manual</h1>")
    site = Site(DJANGO_CONFIG.replace("/srv", str(applications)))
    with site.pebble(), site.balancer():
        trust_in_chromium(monkeypatch, site, site.root)
        site.wait_for("valid", "shop.example", "blog.example")
        assert get(site.secure("shop.example"), "/admin/").status == 401
        credentials = {"Authorization": "Basic " + base64.b64encode(b"anna:secret").decode()}
        assert get(site.secure("shop.example"), "/admin/", credentials).status == 302
        # This needs the tables that the release command has created.
        monkeypatch.setenv("DJANGO_SUPERUSER_PASSWORD", "apples")
        subprocess.run(
            [*manage, "createsuperuser", "--noinput", "--username=anna", "--email=anna@shop.example"], check=True
        )
        with Browser("--no-proxy-server") as browser:
            browser.ask("Page.navigate", url="https://anna:secret@shop.example/admin/")
            browser.until(
                "document.readyState == 'complete' && !!document.querySelector('#login-form')", "the login page"
            )
            browser.value("id_username.value = 'anna'; id_password.value = 'apples'; document.forms[0].submit()")
            browser.until(
                "document.readyState == 'complete' && document.body.innerText.includes('Site administration')",
                "the admin",
            )
            assert browser.value("getComputedStyle(header).backgroundColor") == "rgb(65, 118, 144)"
            page = browser.value("performance.getEntriesByType('navigation')[0].toJSON()")
            assert page["nextHopProtocol"] == "h2" and page["encodedBodySize"] < page["decodedBodySize"] / 2
            browser.picture("django.png")
            browser.ask("Page.navigate", url="https://blog.example/chapters/7")
            browser.until("document.body?.innerText == 'The manual'", "the fallback")
