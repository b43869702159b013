"""Tests that a failure stays within its application or request, and that the operator learns its cause."""

import email.utils
import http.client
import json
import socket
import time

from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer.releases import SHOP, new_site


def test_an_application_without_its_directory_starts_after_a_reload():
    blog = '[app.blog]\nhost = "blog.example"\nreplica-directory = "two"\n'
    with new_site(SHOP + blog) as site:
        assert "is not a directory" in site.run("check", status=2)
        with site.serving() as balancer:
            assert (site.get()["name"], site.get(host="blog.example")) == ("one", 503)
            assert "blog: the application is not started" in balancer.process.logged()
            site.release("two")
            site.run("reload")
            assert site.get(host="blog.example")["name"] == "two"


def test_the_balancer_does_not_start_if_no_application_can_run():
    with new_site(SHOP + 'replica-directory = "nowhere"\n') as site:
        assert "is not a directory" in site.run("serve", "--port", "0", "--admin-port", "0", status=2)


def test_a_redirect_to_https_does_not_hide_a_broken_release():
    with new_site('trusted-proxy = "127.0.0.1"\n' + SHOP) as site, site.serving():
        site.configure('trusted-proxy = "127.0.0.1"\n' + SHOP + 'start-timeout = "3s"\n')
        site.release("two", "broken")
        site.run("deploy", "shop", status=1)
        assert site.get()["name"] == "one"


def test_a_gateway_error_has_a_date_and_its_cause_is_logged():
    with new_site('access-log = "access.log"\naccess-log-format = "json"\n' + SHOP) as site, site.serving() as balancer:
        connection = http.client.HTTPConnection(*balancer.http, timeout=WAIT_SECONDS_MAX)
        connection.request("GET", "/hang-up", headers={"Host": "shop.example"})
        with connection.getresponse() as response:
            assert response.status == 502
            assert abs(email.utils.parsedate_to_datetime(response.headers["Date"]).timestamp() - time.time()) < 3600
        connection.close()
        log = site.folder / "access.log"
        until(lambda: log.read_text().endswith("\n"), "the line in the access log")
        line = json.loads(log.read_text())
        assert line["host"] == "shop.example"
        warning = f"shop: a request got status 502 at Server-1: {line['error']}"
        until(lambda: warning in balancer.process.logged(), "the warning")


def test_requests_avoid_the_replica_of_a_slow_upload():
    with new_site(SHOP + "replicas = 2\n") as site, site.serving() as balancer:

        def count_replicas():
            return len({site.get()["pid"] for _ in range(40)})

        until(lambda: count_replicas() == 2, "both replicas")
        with socket.create_connection(balancer.http, WAIT_SECONDS_MAX) as upload:
            upload.sendall(b"POST /upload HTTP/1.1\r\nHost: shop.example\r\nContent-Length: 9\r\n\r\nslow")
            until(lambda: count_replicas() == 1, "requests to avoid one replica")
        until(lambda: count_replicas() == 2, "requests to return to that replica")
