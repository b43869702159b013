"""Tests the files that come from other directories: those of an application's versions, and the targets of links."""

import shutil

from support.waiting import until

from balancer.releases import new_site
from balancer.routed import fetch
from balancer.scripts import serving_scripts

VERSIONS = """
[app.shop]
compress = true
[[app.shop.route]]
path = "/assets"
files = "current/public"
search-versions = true
"""
LINKS = """
[app.blog]
FASTCGI
files = "site"
fallback = "none"
link-targets = ["library"]
[[app.blog.route]]
path = ["/admin", "/media/secret.js"]
deny = "all"
[[app.blog.route]]
path = "/media"
files = "library"
"""


def test_assets_survive_a_canary_a_deploy_and_a_rollback():
    with new_site(VERSIONS) as site, site.serving() as balancer:

        def build(release):
            assets = site.folder / release / "public/assets"
            assets.mkdir(parents=True)
            for name in [f"{release}.js", f".{release}", f"{release}.php", "same.js"]:
                (assets / name).write_text(release)
            (assets / f"{release}.link").symlink_to(f"{release}.js")
            (assets / f"{release}.out").symlink_to("../../app.py")

        statuses = lambda *names: [fetch(balancer.http, f"/assets/{name}").status for name in names]
        build("one")
        site.release("two")
        build("two")
        for command in [["status"], ["deploy", "--canary", "50"], ["promote"], ["rollback"]]:
            site.run(*command, "shop")
            assert statuses("one.js", "two.js", "one.link") == [200] * 3, command
            assert statuses("none.js", ".one", "one.php", "one.out") == [404] * 4, command
            assert fetch(balancer.http, "/assets/same.js").body == b"two"
        site.release("without-assets")
        site.run("deploy", "shop")
        assert statuses("one.js", "two.js") == [200, 200]
        shutil.rmtree(site.folder / "two")
        balancer.upgrade()
        assert statuses("one.js", "two.js") == [200, 404]
        site.configure(VERSIONS + '[[app.shop.route]]\npath = "/assets/one.js"\ndeny = "all"')
        site.run("reload")
        until(lambda: statuses("one.js", "one.link") == [403, 403], "the new guard")
        site.configure(VERSIONS.replace("current/public", "one/public"))
        assert "replica-directory" in site.run("check", status=2)


def test_links_lead_into_named_directories_under_their_guards():
    with serving_scripts(LINKS) as site:
        for name in ["a.js", "a.php", "media/secret.js", "media/upload.php", "../library-not/a.js"]:
            site.write(f"library/{name}", "text")
        links = {
            "site/lib": "library",
            "site/admin/a.js": "library/a.js",
            "site/source.txt": "library/a.php",
            "library/out.js": "library-not/a.js",
            "library/a.js.gz": "library/media/secret.js",
        }
        for name, target in links.items():
            (site.folder / name).symlink_to(site.folder / target)
        assert site.get_cached("/lib/a.js", {"Accept-Encoding": "gzip"}).headers["Content-Encoding"] is None
        assert site.get("/lib/a.php").body.endswith(b"/library/a.php")
        assert {site.get(path).status for path in ["/to-admin/a.js", "/lib/media/secret.js"]} == {403}
        assert {site.get(path).status for path in ["/source.txt", "/lib/out.js", "/lib/media/upload.php"]} == {404}
