"""Runs PHP scripts in php-fpm, which the balancer starts."""

import glob
import hashlib
import http.client
import json

import pytest
from support.stalled import connect
from support.waiting import until

from balancer.routed import configured, text_of
from balancer.server import Balancer

FPM = """
[global]
error_log = /dev/null
[www]
listen = 127.0.0.1:${PORT}
pm = static
pm.max_children = 1
php_admin_value[post_max_size] = 0
php_admin_value[log_errors] = on
"""
DESCRIBE = '<?php echo json_encode($_SERVER + ["digest" => hash("sha256", file_get_contents("php://input"))]);'
SCRIPTS = {
    "index.php": DESCRIBE,
    "admin/index.php": DESCRIBE,
    "api.php": DESCRIBE,
    "private/index.php": DESCRIBE,
    "uploads/shell.php": DESCRIBE,
    "uploads/cat.jpg": "<?php echo 'executed';",
    ".hidden.php": DESCRIBE,
    "large.php": '<?php for ($i = 0; $i < 300000; $i++) echo "$i\\n";',
    "moved.php": '<?php setcookie("a", "1"); setcookie("b", "2"); error_log("a notice"); header("Location: /new", true, 303);',
    "send.php": """<?php setcookie("a", "1"); header("Content-Type: application/pdf"); header("X-Accel-Redirect: $_GET[to]");
        echo str_repeat("x", $_GET["size"] ?? 0);""",
    "dies.php": '<?php echo str_repeat("x", 100000); flush(); exec("kill -9 " . getmypid());',
}
CONFIG = """
[app.blog]
replica-command = "PROGRAM --nodaemonize --allow-to-run-as-root --no-php-ini --fpm-config fpm.conf"
replicas = 1
replica-protocol = "fastcgi"
files = "current"
compress = true
fastcgi-param = "APP_ENV=production"
[[app.blog.route]]
path = "/uploads"
files = "current"
[[app.blog.route]]
path = "/v1"
rewrite = "/api.php{path}"
request-buffering = false
[[app.blog.route]]
path = "=/private/index.php"
deny = "all"
[[app.blog.route]]
path = "/vault"
files = "current"
internal = true
"""


@pytest.fixture(scope="module")
def site():
    with configured(CONFIG.replace("PROGRAM", max(glob.glob("/usr/sbin/php-fpm*")))) as blog:
        blog.write("fpm.conf", FPM)
        for name, text in SCRIPTS.items():
            blog.write(f"one/{name}", text)
        (blog.folder / "current").symlink_to("one")
        with Balancer("--config", "balancer.toml", folder=blog.folder) as blog.balancer:
            yield blog


@pytest.mark.parametrize(
    ("target", "script", "path_info"),
    [
        ("/", "/index.php", None),
        ("/admin/", "/admin/index.php", None),
        ("/2026/hello%20world?page=2", "/index.php", None),
        ("/api.php/users/a%20b?x", "/api.php", "/users/a b"),
        ("/missing.php/more", "/index.php", None),
        ("/v1/users?x", "/api.php", "/v1/users"),
    ],
)
def test_a_path_selects_its_script(site, target, script, path_info):
    seen = site.seen(target)
    assert (seen["SCRIPT_NAME"], seen.get("PATH_INFO")) == (script, path_info)
    assert seen["SCRIPT_FILENAME"] == f"{site.folder.resolve()}/one{script}"
    assert (seen["REQUEST_URI"], seen["QUERY_STRING"]) == (target, target.partition("?")[2])


def test_a_script_gets_the_headers_but_no_forged_variable(site):
    seen = site.seen(
        "/", {"Host": "blog.example:8080", "X-User": "a" * 5000, "X_User": "b", "Proxy": "evil", "Https": "on"}
    )
    assert (seen["SERVER_NAME"], seen["SERVER_PORT"], seen["REMOTE_ADDR"]) == ("blog.example", "8080", "127.0.0.1")
    assert (seen["HTTP_X_USER"], seen["APP_ENV"]) == ("a" * 5000, "production")
    assert "HTTP_PROXY" not in seen and "HTTPS" not in seen


def test_a_script_sends_a_file_of_an_internal_route(site):
    content = site.write("one/vault/a.bin", text_of(400_000)).read_bytes()
    (site.folder / "one/open").symlink_to("vault")
    for size in [0, 10, 1_000_000]:
        path = f"/send.php?to=/vault/a.bin&size={size}"
        for response, expected in [
            (site.get(path), content),
            (site.get(path, method="HEAD"), b""),
            (site.get(path, method="POST", body=text_of(100_000)), content),
            (site.get(path, {"Range": "bytes=5-9"}), content[5:10]),
        ]:
            headers = [response.headers[name] for name in ["Content-Type", "Set-Cookie", "X-Accel-Redirect"]]
            assert (headers, response.body) == (["application/pdf", "a=1", None], expected)
        assert site.curl(path, "--http2-prior-knowledge") == content
    assert {site.get(path).status for path in ["/vault/a.bin", "/open/a.bin", "/send.php?to=/uploads/shell.php"]} == {
        404
    }
    assert site.get("/send.php?to=/private/").status == 403
    seen = site.seen("/send.php?to=/api.php?a", method="POST", body=b"form")
    assert (seen["REQUEST_METHOD"], seen["SCRIPT_NAME"], seen["QUERY_STRING"]) == ("GET", "/api.php", "a")
    assert (seen["REQUEST_URI"], seen["digest"]) == ("/send.php?to=/api.php?a", hashlib.sha256().hexdigest())


def test_uploaded_files_never_run_and_no_source_is_sent(site):
    assert site.get("/uploads/cat.jpg").body.startswith(b"<?php")
    for path in [
        "/uploads/shell.php",
        "/uploads/shell.php/x",
        "/uploads/cat.jpg/x.php",
        "/.hidden.php",
        "/x/../uploads/shell.php",
    ]:
        assert site.get(path).status == 404, path
    for path in ["/api.php/", "/api.ph%70", "/api.php%20", "/API.PHP"]:
        assert b"<?php" not in site.get(path).body, path


def test_the_rules_for_a_script_cover_every_path_that_runs_it(site):
    assert site.get("/private/index.php/x.css").status == 403
    response = site.get("/private/?a")
    assert (response.status, response.headers["Location"]) == (307, "/private/index.php?a")


@pytest.mark.parametrize("path", ["/", "/v1"])
def test_bodies_reach_a_script(site, path):
    for size in [0, 10, 65_536, 2_000_000]:
        body = text_of(size)
        digest, file = hashlib.sha256(body).hexdigest(), site.write("body", body)
        for sent in [body, iter([body])]:
            assert site.seen(path, method="POST", body=sent)["digest"] == digest
        options = ["-H", "Expect: 100-continue", "--expect100-timeout", "300", "-T", file]
        assert json.loads(site.curl(f"{path}/upload", *options))["digest"] == digest


def test_responses_keep_their_status_headers_and_body(site):
    moved = site.get("/moved.php")
    assert (moved.status, moved.headers["Location"], moved.headers.get_all("Set-Cookie")) == (
        303,
        "/new",
        ["a=1", "b=2"],
    )
    until(lambda: "a notice" in site.balancer.process.logged(), "the script's error in the log")
    expected = "".join(f"{number}\n" for number in range(300_000)).encode()
    for options in [[], ["--compressed"], ["--http2-prior-knowledge"], ["--http1.0"]]:
        assert site.curl("/large.php", *options) == expected
    assert site.get("/large.php", method="HEAD").status == 200


def test_a_script_that_dies_leaves_a_response_that_is_visibly_incomplete(site):
    with pytest.raises(http.client.IncompleteRead):
        site.get("/dies.php")
    assert site.get("/").status == 200


def test_a_deploy_needs_no_http_from_the_replicas(site):
    assert "version 2 of blog is active" in site.run("deploy", "blog")
    assert site.get("/").status == 200


def test_a_slow_download_occupies_no_process(site):
    with connect(site.balancer.http, segment_size=1460) as slow, http.client.HTTPResponse(slow) as response:
        slow.sendall(b"GET /large.php HTTP/1.1\r\nHost: a\r\n\r\n")
        response.begin()
        until(lambda: site.balancer.metric("balancer_in_flight") == 0, "the script to end")
        assert site.get("/").status == 200
        assert response.read() == b"".join(b"%d\n" % number for number in range(300_000))
