"""Tests the guards of the file that answers, the exceptions from them, and the warnings about mistyped guards."""

import re

import pytest

from balancer.routed import serving
from balancer.scripts import LOGIN, serving_scripts

# Each application has its keys, its routes, and for some paths the status or the file that a visitor without a password gets.
APPLICATIONS = {
    "fallback": (
        'files = "site"',
        ["pattern = '[.]php$', basic-auth-file = 'users'"],
        {"/dashboard": 401, "/tool.php/x.css": 401, "/site.css": "/site.css"},
    ),
    "copies": (
        'files = "site"',
        ["path = '=/admin/index.html', deny = 'all'"],
        {"/admin/index.html.gz": 403, "/to-admin/index.html.gz": 403, "/to-admin/site.css": "/admin/site.css"},
    ),
    "remote": (
        'fastcgi-root = "/site"',
        ["path = '=/index.php', deny = 'all'", "pattern = 'css$', log = false", "path = '/uploads', files = 'site'"],
        {"/dashboard": 403, "/tool.php": "/tool.php", "/uploads/tool.php/x.css": 404},
    ),
    "exceptions": (
        'files = "site"\nbasic-auth-file = "users"',
        [
            "path = ['/webhook', '/assets', '=/', '/tool.php/open'], basic-auth-file = ''",
            "path = '=/feed.xml', basic-auth-file = '', fallback = '/index.php'",
            "path = '/api', basic-auth-file = '', rewrite = '/tool.php{path}'",
        ],
        {
            **dict.fromkeys(["/webhook/a.json", "/", "/feed.xml"], "/index.php"),
            **dict.fromkeys(["/api/a", "/tool.php/open"], "/tool.php"),
            **dict.fromkeys(["/assets/missing", "/tool.php/other"], 401),
        },
    ),
    "nested-and-future-directories": (
        'files = "site"\nbasic-auth-file = "users"',
        [
            "pattern = '^/admin/(icons|themes)/', basic-auth-file = ''",
            "pattern = '^/admin/hooks/', basic-auth-file = ''",
            "pattern = '^/img/', basic-auth-file = ''",
            "path = ['/static', '/admin/uploads', '/api/images'], basic-auth-file = ''",
        ],
        {
            **dict.fromkeys(["/admin/themes/a", "/img/a", "/static/a", "/admin/uploads/a"], 401),
            **dict.fromkeys(["/admin/hooks/a", "/api/images/a"], "/index.php"),
        },
    ),
    "path-info": (
        'files = "site"',
        [
            "pattern = '/checkout$', maintenance = true",
            "pattern = '/dav/', body-max = '1gb', deny = []",
            "path = '/admin', deny = 'all'",
            "path = '/uploads', files = 'site'",
        ],
        {
            "/index.php/checkout": 503,
            "/tool.php/dav/a": "/tool.php",
            "/admin/tool.php/dav/a": 403,
            "/uploads/tool.php/dav/a": 404,
        },
    ),
    "kubernetes-volume": (
        'files = "volume"',
        ["pattern = '/[.]', deny = 'all'"],
        {"/page.html": "page", "/env": 403, "/..2026_01_31.1/page.html": 403},
    ),
    "uploads": (
        'files = "site"',
        [
            "pattern = '[.]css$', response-header = 'Cache-Control: max-age=60'",
            "path = '=/uploads/index.php'",
            "path = '/uploads', method = 'HEAD', files = 'site'",
            "path = '/media', strip-path = true, files = 'site/assets'",
            "path = '=/admin/tool.php', respond = 410",
        ],
        {
            **dict.fromkeys(["/uploads/tool.php", "/uploads/tool.php/x.css", "/assets/tool.php"], 404),
            "/uploads/index.php": "/uploads/index.php",
            "/tool.php/x.css": "/tool.php",
            "/admin/tool.php/x": 410,
        },
    ),
    "static-by-default": (
        'files = "site"',
        ["path = '/api'", "path = '/', files = 'site'"],
        {"/api/users": "/index.php", "/tool.php": 404},
    ),
    "aliases": (
        'files = "site"',
        [
            "path = '=/admin/site.css', basic-auth-file = 'users'",
            "path = ['/admin', '=/docs/index.html.gz'], deny = 'all'",
            "path = '/docs', strip-path = true, files = 'site/admin'",
            "path = '/private', strip-path = true, files = 'site/uploads', basic-auth-file = 'users'",
        ],
        {"/docs/": "/admin/index.html", "/docs/site.css": 401, "/uploads/site.css": 401},
    ),
}


def inline(routes):
    return "route = [\n" + "".join(f"{{ {route} }},\n" for route in routes) + "]\n"


@pytest.fixture(scope="module")
def site():
    sections = (
        f'[app.{name}]\nhost = "{name}"\nFASTCGI\n{keys}\n{inline(routes)}'
        for name, (keys, routes, _) in APPLICATIONS.items()
    )
    with serving_scripts("".join(sections)) as running:
        yield running


@pytest.mark.parametrize("name", APPLICATIONS)
def test_the_file_that_answers_decides(site, name):
    *_, expected = APPLICATIONS[name]
    responses = {path: site.get(path, {"Host": name, "Accept-Encoding": "gzip"}) for path in expected}
    assert {path: got.body.decode() if got.status == 200 else got.status for path, got in responses.items()} == expected


def test_a_route_for_files_makes_no_script_cacheable(site):
    paths = ["/site.css", "/account/x.css", "/tool.php/x.css"]
    responses = [site.get(path, {"Host": "uploads"}) for path in paths]
    assert [response.headers["Cache-Control"] for response in responses] == ["max-age=60", "private", "private"]


def test_a_password_opens_a_guarded_fallback_and_check_names_it(site):
    assert site.get("/form", {"Host": "fallback", **LOGIN}, method="POST", body=b"x" * 100_000).body == b"/index.php"
    assert "if /index.php answers, basic-auth-file" in site.run("check", "--url", "fallback/form")


def test_a_trusted_proxy_cannot_name_the_user_of_an_application_with_passwords():
    config = """
        trusted-proxy = "127.0.0.1"
        [app.shop]
        REPLICA
        route = [{ path = "/admin", basic-auth-file = "users" }]
        [app.wiki]
        host = "wiki"
        REPLICA
    """
    with serving(config) as site:
        assert "x-forwarded-user" not in site.seen("/", {"X-Forwarded-User": "root"})["headers"]
        assert site.seen("/", {"Host": "wiki", "X-Forwarded-User": "anna"})["headers"]["x-forwarded-user"] == "anna"


def denying(key, *values):
    return [f"{key} = '{value}', deny = 'all'" for value in values]


def test_mistyped_guards_are_reported_and_still_start():
    right = [
        *denying("path", "/internal/*", "= /exact", "/My Files", "/a%2Cb", "/café", "/.git", "/wiki/Special:Log"),
        *denying("pattern", r"(?i)\.(sql|bak)$", r"^/a/[^/]+/b{1,2}", r"(^|/)\.", "~$", "/private/", r"^/a/.*\.php"),
        *denying("method", "put, propfind"),
    ]
    wrong = [
        *denying("path", "/a, /b", "/a,b", "/a /b", "/a b", "/a ", "/a|/b", "/a;", "/a$", "/a/:id", "/a\u200b"),
        *denying("path", "/internal/more", "/blog/admin", "/srv/shop/admin"),
        *denying(
            "pattern", "^admin", r"~* \.sql$", "/^/a/", "^/a, ^/b", "^/a ", r"\\.sql$", "/a/*.php", r"/a\?b", "/a%20b"
        ),
        *denying("method", "POTS", "*"),
        "path = '/b', pattern = '^/c', deny = 'all'",
        "path = '/c,/d', rate-limit = '1/s'",
        "path = '/d', allow = '10.0.0.0/0'",
        "path = '/e', allow = '10.0.0.0/8', deny = 'all'",
        "path = '/f', deny = '10.1.0.0'",
        "path = '/g', rate-limit-burst = 5",
    ]
    routes = right + wrong
    with serving(f'[app.blog]\npath = "/blog"\nREPLICA\n[app.shop]\nfiles = "/srv/shop"\n{inline(routes)}') as site:
        for output in [site.balancer.process.logged(), site.run("check"), site.run("reload")]:
            assert {routes[int(number) - 1] for number in re.findall(r", route (\d+):", output)} == set(wrong)
