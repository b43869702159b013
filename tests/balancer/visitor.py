"""Checks every route of an application from applications.py, using common client libraries.

Each function takes the site's URL without a trailing slash. HTTPS requests trust the certificate given to `Visitor`.
"""

import hashlib

import requests
from requests.adapters import HTTPAdapter
from support.timeouts import WAIT_SECONDS_MAX
from websockets.sync.client import connect

from balancer.applications import STATIC_SITES, WITH_WEBSOCKETS

EVENTS = 3


def big_body(is_huge):
    """Returns a body that exceeds the socket buffers. A huge one also exceeds the limit on the balancer's memory."""
    return bytes(range(256)) * (400_000 if is_huge else 40_000)


class FromAddress(HTTPAdapter):
    """Connects from a given source address, so that the server can identify this client."""

    def __init__(self, address):
        self.address = address
        super().__init__()

    def init_poolmanager(self, *words, **options):
        super().init_poolmanager(*words, source_address=(self.address, 0), **options)


class Visitor(requests.Session):
    """A session that behaves like a browser: it keeps cookies and connections, and trusts `certificate`."""

    def __init__(self, address="127.0.0.1", certificate=None):
        super().__init__()
        self.trust_env = False
        self.verify = certificate or True
        for scheme in ("http://", "https://"):
            self.mount(scheme, FromAddress(address))

    def request(self, method, url, **options):
        return super().request(method, url, **{"timeout": WAIT_SECONDS_MAX, **options})


def greets(visitor, site):
    page = visitor.get(f"{site}/")
    assert page.status_code == 200 and "hello from" in page.text, (page.status_code, page.text)
    head = visitor.head(f"{site}/")
    assert head.status_code == 200 and head.content == b"", (head.status_code, head.content)
    assert visitor.get(f"{site}/nowhere").status_code == 404


def logs_in(visitor, site):
    """Checks the login cookie and redirect, and returns the application's view of the client."""
    visitor.cookies.clear()
    answer = visitor.get(f"{site}/login", allow_redirects=False)
    assert answer.headers["Location"] == f"{site}/who", (site, answer.status_code, answer.headers)
    cookies = [(cookie.name, cookie.secure) for cookie in visitor.cookies]
    assert cookies == [("visitor", site.startswith("https:"))], cookies
    known = visitor.get(answer.headers["Location"]).json()
    assert (known["url"], known["visitor"]) == (f"{site}/who", "ann"), known
    return known


def uploads(visitor, site, big):
    answer = visitor.post(f"{site}/upload", data=big, headers={"Content-Type": "application/octet-stream"})
    assert answer.text == hashlib.blake2b(big).hexdigest(), (answer.status_code, answer.text[:200])


def receives_events(visitor, site):
    """Checks that events arrive while the response is still open."""
    with visitor.get(f"{site}/events", stream=True) as answer:
        assert answer.headers["Content-Type"].startswith("text/event-stream"), answer.headers
        lines = (line for line in answer.iter_lines(chunk_size=1) if line)
        for number in range(EVENTS):
            line = next(lines)
            assert line == b"data: %d" % number, line


def echoes_over_websocket(site, context=None):
    """Checks that the WebSocket echoes its messages."""
    address = site.replace("http", "ws", 1) + "/echo"
    with connect(address, ssl=context, proxy=None, max_size=None, open_timeout=WAIT_SECONDS_MAX) as socket:
        for message in ("a word", b"\0bytes", "x" * 100_000):
            socket.send(message)
            assert socket.recv(timeout=WAIT_SECONDS_MAX) == message


def reads_files(visitor, site, big):
    """Checks directory redirects, conditional requests and a large download."""
    moved = visitor.get(f"{site}/folder", allow_redirects=False)
    assert (moved.status_code, moved.headers["Location"]) == (301, "/folder/"), moved.headers
    assert "from a folder" in visitor.get(f"{site}/folder").text
    head = visitor.head(f"{site}/big")
    assert int(head.headers["Content-Length"]) == len(big), head.headers
    again = visitor.get(f"{site}/big", headers={"If-Modified-Since": head.headers["Last-Modified"]})
    assert (again.status_code, again.content) == (304, b""), again.status_code
    whole = visitor.get(f"{site}/big")
    is_intact = whole.content == big  # pytest would take minutes to describe a difference
    assert is_intact, (whole.status_code, len(whole.content))


def reads_ranges(visitor, site, big):
    for asked, expected in {"100-299": big[100:300], "-50": big[-50:]}.items():
        part = visitor.get(f"{site}/big", headers={"Range": f"bytes={asked}"})
        assert (part.status_code, part.content) == (206, expected), (part.status_code, part.headers)
    several = visitor.get(f"{site}/big", headers={"Range": "bytes=0-9,100-109"})
    assert several.headers["Content-Type"].startswith("multipart/byteranges"), several.headers
    assert visitor.get(f"{site}/big", headers={"Range": f"bytes={len(big)}-"}).status_code == 416


def check_application(visitor, site, name, big):
    """Checks every feature of the application `name`. A static site must have `big` as its file /big."""
    greets(visitor, site)
    if name in STATIC_SITES:
        reads_files(visitor, site, big)
        if name == "nginx":
            reads_ranges(visitor, site, big)
        return
    logs_in(visitor, site)
    uploads(visitor, site, big)
    receives_events(visitor, site)
    if name in WITH_WEBSOCKETS:
        echoes_over_websocket(site)
