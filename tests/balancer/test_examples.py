"""Checks how the example configurations for self-hosted applications treat their important URLs."""

import subprocess

import pytest
from support.programs import BALANCER, ROOT
from support.timeouts import WAIT_SECONDS_MAX

SITES = ROOT / "systems/balancer/examples/sites"
DENIED = "result: every client is refused"
POST = ["--method", "POST"]

# Each row has a file, a URL, further options of `balancer check`, and the expected text.
REQUESTS = [
    ("gitea", "gitea.example/gitea/a%2Fb", [], "result: /a%2Fb goes to the replicas\n"),
    ("gitea", "gitea.example/v2/a/blobs", POST, "536870912 bytes\nresult: /v2/a/blobs goes to the replicas\n"),
    ("gitea", "gitea.example/user/login", [], "result: status 404"),
    ("jellyfin", "jellyfin.example/socket", [], "result: /socket goes to the replicas\n"),
    ("jellyfin", "jellyfin.example/Items/1/Images", POST, "body-max: 20971520 bytes"),
    ("jellyfin", "other.example/", [], "result: status 404"),
    ("lemmy", "lemmy.example/u/ann", [], "goes to the replicas of ui"),
    ("lemmy", "lemmy.example/u/ann", ["--header", "Accept: application/activity+json"], "goes to the replicas\n"),
    ("lemmy", "lemmy.example/inbox", POST, "20971520 bytes\nresult: /inbox goes to the replicas\n"),
    ("lemmy", "lemmy.example/.well-known/webfinger", [], "goes to the replicas\n"),
    ("lemmy", "lemmy.example/.well-known/security.txt", [], "goes to the replicas of ui"),
    ("lemmy", "lemmy.example//other.example/", [], "status 301 to /other.example"),
    ("mastodon", "mastodon.example/system/a.html", [], "route: 2\n"),
    ("mastodon", "mastodon.example/packs/a.js", [], "public/packs/a.js, or else status 404"),
    ("mastodon", "mastodon.example/api/v1/streaming/user", [], "goes to the replicas of streaming"),
    ("mastodon", "mastodon.example/api/v2/media", POST, "body-max: 103809024 bytes"),
    ("netbox", "netbox.example/static/a.css", [], "the file /opt/netbox/netbox/static/a.css, or else status 404"),
    ("netbox", "netbox.example/static../netbox/configuration.py", [], "goes to the replicas\n"),
    ("netbox", "netbox.example/media/a.png", [], "26214400 bytes\nresult: /media/a.png goes to the replicas\n"),
    ("nextcloud", "nextcloud.example/data/ann/files/a.png", [], DENIED),
    ("nextcloud", "nextcloud.example/.well-known/../config/config.php", [], DENIED),
    ("nextcloud", "nextcloud.example/.user.ini", [], DENIED),
    ("nextcloud", "nextcloud.example/apps/a/b.php", [], "nextcloud/index.php with the PATH_INFO /apps/a/b.php"),
    ("nextcloud", "nextcloud.example/apps/a/", [], "nextcloud/index.php with the PATH_INFO /apps/a/,"),
    ("nextcloud", "nextcloud.example/.well-known/caldav", [], "status 301 to /remote.php/dav/"),
    ("peertube", "peertube.example/static/web-videos/%70rivate/a.mp4", [], "goes to the replicas\n"),
    ("peertube", "peertube.example/static/streaming-playlists/hls/private/a.mp4", [], "goes to the replicas\n"),
    ("peertube", "peertube.example/static/webseed/a.mp4", [], "the file /var/www/peertube/storage/web-videos/a.mp4"),
    ("peertube", "peertube.example/api/v1/videos/upload", ["--method", "PUT"], DENIED),
    ("peertube", "peertube.example/api/v1/videos/upload", POST, "body-max: 12884901888 bytes"),
    ("peertube", "peertube.example/api/v1/users/token", POST, "body-max: 102400 bytes"),
    ("sentry", "sentry.example/api/42/envelope/", POST, "goes to the replicas of relay"),
    ("sentry", "sentry.example/api/0/projects/", [], "goes to the replicas\n"),
    ("sentry", "sentry.example/_assets/a.js", [], "result: /_static/dist/sentry/a.js goes to the replicas\n"),
    ("sentry", "sentry.example/js-sdk/a.js", [], "the file /var/www/js-sdk/a.js, or else status 404"),
    ("synapse", "matrix.synapse.example/_synapse/admin/v2/users", [], DENIED),
    ("synapse", "matrix.synapse.example/_synapse/admin/../../_matrix/a", [], DENIED),
    ("synapse", "matrix.synapse.example/_matrix/a%2Fb", [], "result: /_matrix/a%2Fb goes to the replicas\n"),
    ("synapse", "synapse.example/.well-known/matrix/server", [], "result: status 200"),
    ("wordpress", "wordpress.example/wp-content/uploads/a.php", [], DENIED),
    ("wordpress", "wordpress.example/wp-content/uploads/a.PHP/b.png", [], DENIED),
    ("wordpress", "wordpress.example/wp-admin/profile.php/a.css", [], "result: no script runs"),
    ("wordpress", "wordpress.example/.git/config", [], DENIED),
    ("wordpress", "wordpress.example/2024/hello", [], "or else /index.php"),
    ("wordpress", "http://www.wordpress.example/a", [], "a redirect to http://wordpress.example/a with status 302"),
]


@pytest.mark.parametrize(("name", "url", "options", "expected"), REQUESTS)
def test_an_example_handles_a_request(name, url, options, expected):
    command = [BALANCER, "check", SITES / f"{name}.toml", "--url", url, *options]
    done = subprocess.run(command, text=True, capture_output=True, timeout=WAIT_SECONDS_MAX, check=False)
    assert done.returncode == 0, done.stderr
    assert expected in done.stdout
    assert "[app." not in done.stderr, "an example has a suspicious guard"


def test_every_example_has_requests():
    assert {file.stem for file in SITES.glob("*.toml")} == {name for name, *_ in REQUESTS}
