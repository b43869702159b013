"""Tests the compression of responses from replicas and of files."""

import gzip
import http.client
import zlib

import pytest
from support.timeouts import WAIT_SECONDS_MAX

from balancer.other_proxies import nginx
from balancer.routed import Echo, fetch, origin, serving, text_of

GZIP = {"Accept-Encoding": "gzip"}


@pytest.fixture(scope="module")
def site():
    with serving(
        '[app.shop]\nREPLICA\ncompress = true\ncompress-except = "application/json"\nfiles = "."\n'
        '[[app.shop.route]]\npath = "/raw"\ncompress = false'
    ) as running:
        yield running


@pytest.mark.parametrize("encoding", ["zstd", "br", "gzip"])
@pytest.mark.parametrize("option", ["--http1.1", "--http2-prior-knowledge"])
def test_bodies_of_every_size_arrive_whole(site, encoding, option):
    for size in [256, 65_536, 65_537, 3_000_000]:
        site.write("file.txt", text_of(size))
        for path in [f"/?size={size}", "/file.txt"]:
            output = site.curl(path, option, "--include", "--compressed", "-H", f"Accept-Encoding: {encoding}")
            head, _, body = output.partition(b"\r\n\r\n")
            assert f"content-encoding: {encoding}\r\n".encode() in head.lower() + b"\r\n"
            assert body == text_of(size), (path, size)


@pytest.mark.parametrize(
    "path",
    [
        "/?size=255",
        "/raw?size=999",
        "/?size=999&Content-Type=image/png",
        "/?size=999&Content-Type=application/JSON;+charset=utf-8",
        "/?size=999&Content-Type=text/event-stream",
        "/?size=999&Content-Encoding=custom",
        "/?size=999&Cache-Control=private,no-transform",
        "/?size=999&status=206&Content-Range=bytes+0-998/2000",
    ],
)
def test_some_responses_stay_as_they_are(site, path):
    response = site.get(path, GZIP)
    assert response.body == text_of(int(response.headers["Content-Length"]))


def test_caches_can_tell_the_encodings_apart(site):
    site.write("page.html", text_of(999))
    for path, form in [('/?size=999&ETag="v1"&Vary=Cookie', '"{}-ringwise-gzip"'), ("/page.html", 'W/"{}"')]:
        plain, packed, head = site.get(path), site.get(path, GZIP), site.get(path, GZIP, method="HEAD")
        assert gzip.decompress(packed.body) == plain.body
        assert all("Accept-Encoding" in response.headers.get_all("Vary") for response in [plain, packed, head])
        assert packed.headers["ETag"] == head.headers["ETag"] == form.format(plain.headers["ETag"].strip('"'))
        assert packed.headers["Accept-Ranges"] is None
    unchanged = site.get("/page.html", {**GZIP, "If-None-Match": packed.headers["ETag"]})
    assert (unchanged.status, unchanged.headers["ETag"], unchanged.headers["Vary"]) == (
        304,
        packed.headers["ETag"],
        "Accept-Encoding",
    )
    assert site.get("/page.html", {**GZIP, "Range": "bytes=5-9"}).body == text_of(10)[5:]


class Document(Echo):
    """Compares the conditions of a request literally with the tag in its `X-Tag`."""

    def do_GET(self):
        tag = self.headers["X-Tag"]
        names = lambda condition: tag in self.headers.get(condition, "").split(", ")
        if "If-Match" in self.headers and not names("If-Match"):
            status = 412
        else:
            status = 304 if names("If-None-Match") else 206 if names("If-Range") else 200
        self.send(status, text_of(999), {"ETag": tag})

    do_PUT = do_GET


@pytest.mark.parametrize("tag", ['"v1"', 'W/"v1"', '"v1-gzip"', "v1"])
def test_a_replica_receives_the_tag_that_it_has_issued(tag):
    routes = 'route = [{ method = "PUT", compress = false }]'
    with (
        origin(Document) as replica,
        serving(f'[app.api]\nreplica-address = "{replica.address}"\ncompress = true\n{routes}') as site,
    ):
        for encoding in ["zstd", "br", "gzip", "identity"]:
            common = {"Accept-Encoding": encoding, "X-Tag": tag}
            held = site.get("/", common).headers["ETag"]
            for condition in [held, f'"other", {held}']:
                assert site.get("/", common | {"If-Match": condition}, method="PUT").status == 200
                assert site.get("/", common | {"If-Match": condition, "X-Tag": '"v2"'}, method="PUT").status == 412
                unchanged = site.get("/", common | {"If-None-Match": condition})
                assert (unchanged.status, unchanged.headers["ETag"]) == (304, held)
            if encoding != "identity" and not tag.startswith("W/"):
                # A range of the original must not continue a compressed download.
                for condition, status in [("If-Range", 200), ("If-Match", 412)]:
                    assert site.get("/", common | {"Range": "bytes=5-", condition: held}).status == status


def test_a_conditional_write_works_as_behind_an_nginx_that_does_not_compress(tmp_path_factory):
    def write(address):
        """Returns the statuses of a write to the document that was read, and to a newer one."""
        held = fetch(address, "/", GZIP | {"X-Tag": '"v1"'}).headers["ETag"]
        return [fetch(address, "/", {"If-Match": held, "X-Tag": tag}, "PUT").status for tag in ['"v1"', '"v2"']]

    with origin(Document) as replica, serving(f'replica-address = "{replica.address}"\ncompress = true') as site:
        plain, compressing = (
            nginx(tmp_path_factory.mktemp("nginx"), f"http://{replica.address}", f"gzip {state}; gzip_types *;")
            for state in ["off", "on"]
        )
        assert write(site.balancer.http) == write(plain) == [200, 412]
        # nginx weakens the tag of a compressed response.
        assert write(compressing) == [412, 412]


def test_a_stream_is_passed_on_as_it_arrives_and_the_connection_stays_usable(site):
    connection = http.client.HTTPConnection(*site.balancer.http, timeout=WAIT_SECONDS_MAX / 2)
    connection.request("GET", "/stream", headers=GZIP)
    response, decoder, text = connection.getresponse(), zlib.decompressobj(31), b""
    while text != b"first":
        text += decoder.decompress(response.read1())
    site.replica.may_finish.set()
    assert decoder.decompress(response.read()) == b"last" and decoder.eof
    for method, body in [("HEAD", b""), ("GET", text_of(999))]:
        connection.request(method, "/?size=999", headers=GZIP)
        assert gzip.decompress(connection.getresponse().read()) == body
    connection.close()


def test_a_truncated_response_does_not_look_complete(site):
    with pytest.raises(http.client.IncompleteRead):
        site.get("/?size=100000&Content-Length=200000", GZIP)
