"""Tests which request headers with underscores reach a replica. CGI and WSGI read `X_User` as `X-User`."""

import json

from balancer.other_proxies import nginx
from balancer.routed import fetch, serving

CONFIG = """
trusted-proxy = "127.0.0.1"
[app.plain]
REPLICA
[app.rules]
path = "/rules"
REPLICA
request-id = true
request-header = ["X-Set: own", "-X-Removed", "+X-Added: own", "~X-Edited: a -> b"]
"""
LOOKALIKES = {
    "/": ["X_Remote_User", "x-remote_user", "Content_Length", "Transfer_Encoding", "X_Hop", "X_Real_IP"],
    "/rules": ["X_Set", "X_Removed", "X_Added", "X_Edited", "X_Request_Id", "X_Forwarded_Proto"],
}


def test_a_name_that_could_pass_for_another_is_dropped_as_by_nginx(tmp_path):
    with serving(CONFIG) as site:
        for server in [site.balancer.http, nginx(tmp_path, f"http://{site.replica.address}")]:
            for path, names in LOOKALIKES.items():
                for name in names:
                    headers = {name: "forged", "X-Remote-User": "ann", "Connection": "X-Hop"}
                    seen = json.loads(fetch(server, path, headers).body)["headers"]
                    assert seen["x-remote-user"] == "ann" and "forged" not in seen.values(), (server, name)
                    assert "x-edited" not in seen


def test_other_names_with_underscores_arrive():
    with serving(CONFIG) as site:
        for path in LOOKALIKES:
            for option in ["--http1.1", "--http2-prior-knowledge"]:
                body = site.curl(path, option, "-Hapi_key: 1", "-HAPI_KEY: 2", "-Htrace_id-bin: 3")
                seen = json.loads(body)["headers"]
                assert (seen["api_key"], seen["trace_id-bin"]) == ("1, 2", "3")
