"""The translations of docs/balancer/nginx.md, each with requests that tell a right translation from a wrong one.

A request reads `[METHOD ]TARGET[ | Name: value]...`, and maps to the status that both servers must return. A pair of statuses, the
balancer's and nginx's, is a difference that the page describes. Requests with `Inside` come from 127.0.0.2.

In both configurations, WEB and API are two HTTP servers, and PHP is a FastCGI server. nginx's root is `site`.
"""

from typing import NamedTuple

FILES = [
    *("index.html", "404.html", "about.html", "app.js", "both.html", "both/index.html", "docs/index.html", "docs/home.txt"),
    *("empty/a.txt", "index.php", "tool.php", "uploads/shell.php", "uploads/a.txt", "static/a.js", "static/old/a.txt"),
]  # fmt: skip
LOGIN = "Authorization: Basic YW5uYTpzZWNyZXQ="
PROXY = "proxy_pass http://WEB;"
PASSWORD = "auth_basic site; auth_basic_user_file users;"
INSIDERS = "allow 127.0.0.2; deny all;"
RUN = "fastcgi_pass PHP; fastcgi_param SCRIPT_FILENAME $document_root$fastcgi_script_name;"
WEB = 'replica-address = "http://WEB"\n'
SITE = 'files = "site"\n'
PHP = SITE + 'replica-address = "PHP"\nreplica-protocol = "fastcgi"\n'


class Translation(NamedTuple):
    nginx: str
    section: str
    routes: list[str]
    requests: dict[str, int | tuple[int, int]]
    # The headers that must be equal too, both in the response and in the request that a replica gets.
    headers: tuple[str, ...] = ()


LOCATIONS = {
    "example": Translation(
        r"""location / { try_files $uri $uri/ /index.html; }
        location ~* \.(css|js)$ { expires 1y; }
        location ^~ /api/ { proxy_pass http://API/; proxy_set_header X-Real-IP $remote_addr; }""",
        SITE + 'fallback = "/index.html"',
        [
            """path = "/api", app = "api", strip-path = true, redirect = "=/api /api/ 301",
            request-header = ["Host: API", "X-Real-IP: $remote_addr"]""",
            r"""pattern = '(?i)\.(css|js)$', fallback = "none" """,
        ],
        {"/cart": 200, "/app.js": 200, "/a.JS": 404, "/api?a": 301, "POST /api/a.js?b | X-Real-IP: 10.0.0.1": 200},
        ("Host", "X-Real-IP"),
    ),
    "order": Translation(
        r"""location / { return 200 other; }
        location /a/ { return 200 short; }
        location /a/b { return 200 long; }
        location ~ \.js$ { return 200 script; }
        location ~* \.(js|css)$ { return 200 asset; }
        location ^~ /static/ { return 200 static; }
        location ^~ /static/new/ { return 200 new; }
        location /static/old/ { return 200 old; }
        location = /a.js { return 200 exact; }""",
        "",
        [
            "path = '=/a.js', body = 'exact'",
            "pattern = '^/static/new/', body = 'new'",
            r"path = '/static/old', pattern = '\.js$', body = 'script'",
            r"path = '/static/old', pattern = '(?i)\.(js|css)$', body = 'asset'",
            "pattern = '^/static/old/', body = 'old'",
            "pattern = '^/static/', body = 'static'",
            r"pattern = '\.js$', body = 'script'",
            r"pattern = '(?i)\.(js|css)$', body = 'asset'",
            "pattern = '^/a/b', body = 'long'",
            "pattern = '^/a/', body = 'short'",
            "path = '/', body = 'other'",
        ],
        {
            directory + name: 200
            for directory in ["", "/a", "/a/b", "/a/bc", "//%61/x/..", "/static", "/static/new", "/static/old"]
            for name in ["/", "/a", "/a.js", "/a.JS", "/static"]
        },
    ),
    "prefix": Translation(
        f"location /admin {{ deny all; }} location /a/ {{ deny all; }} location / {{ {PROXY} }}",
        WEB,
        ["pattern = '^/admin', deny = 'all'", "path = '/a', deny = 'all'"],
        {"/admin": 403, "/admin.php": 403, "/%61dmin-old/a": 403, "/a/b": 403, "/ab": 200, "/a": (403, 200)},
    ),
    "end-of-pattern": Translation(
        f"location ~ ^/(admin|metrics)$ {{ deny all; }} location / {{ {PROXY} }}",
        WEB,
        ["pattern = '^/(admin|metrics)$', deny = 'all'"],
        {"/admin": 403, "/admin%0A": 403, "/admin%0Aa": 200},
    ),
    "dotfiles": Translation(
        rf"""location ~ /\.(?!well-known) {{ deny all; }}
        location ^~ /git/ {{ {PROXY} }}
        location / {{ {PROXY} }}""",
        WEB,
        [
            "pattern = '^/git/', deny = []",
            r"pattern = '^/\.well-known(/[^./][^/]*)*/?$', deny = []",
            r"pattern = '/\.', deny = 'all'",
        ],
        dict.fromkeys(["/.well-known/a/b.txt", "/.well-known/", "/git/.gitignore"], 200)
        | dict.fromkeys(["/.env", "/.git/.well-known", "/.well-known/.secret", "/.well-known/../.env"], 403),
    ),
    "request-uri": Translation(
        f"""if ($request_uri = /old) {{ return 301 /new#top; }}
        if ($request_uri ~ "^[^?]*//") {{ return 301 $uri; }}
        location / {{ {PROXY} }}""",
        WEB,
        [
            "raw-path = '^/old$', query = '^$', location = '/new#top', respond = 301",
            "raw-path = '//', location = '{path}?', respond = 301",
        ],
        {"/old": 301, "/old?a": 200, "/%6fld": 200, "/a//b?c": 301, "//a": 301, "/a?b//c": 200},
    ),
    "if": Translation(
        f"location / {{ if ($http_x_key != secret) {{ return 403; }} if ($arg_old) {{ return 410; }} {PROXY} }}",
        WEB,
        [
            "header = 'X-Key: (?-i)^secret$', query = '(^|&)old=[^&]', respond = 410",
            "header = 'X-Key: (?-i)^secret$', deny = []",
            "path = '/', deny = 'all'",
        ],
        {"/": 403, "/ | X-Key: SECRET": 403, "/ | X-Key: secrets": 403, "/ | X-Key: secret": 200}
        | {"/?old=1 | X-Key: secret": 410},
    ),
    "limit-except": Translation(
        f"location / {{ limit_except GET {{ {INSIDERS} }} {PROXY} }}",
        WEB,
        ["method = 'GET', allow = 'all'", "path = '/', allow = '127.0.0.2'"],
        {"/": 200, "HEAD /": 200, "POST /": 403, "PROPFIND /": 403, "PUT / | Inside: 1": 200},
    ),
}

PROXYING = {
    "upstreams": Translation(
        f"location / {{ {PROXY} }} location /api/ {{ proxy_pass http://API; }}",
        WEB + 'request-header = "Host: WEB"',
        ["path = '/api', app = 'api', request-header = 'Host: API', redirect = '=/api /api/ 301'"],
        {"/a//b/../%63%2F?d=%20": 200, "PUT /api/a": 200, "/api": 301, "/apiary": 200},
        ("Host",),
    ),
    "uri": Translation(
        "location /a/ { proxy_pass http://WEB/; } location /b/ { proxy_pass http://WEB/c/; }",
        WEB,
        [
            "path = '/a', strip-path = true",
            "pattern = '^/b/(.*)', rewrite = '/c/$1', response-header = '~Location: ^/c/ -> /b/'",
        ],
        {
            "/a/": 200,
            "POST /a/x%20y?z": 200,
            "/b/x%20%3F?z": 200,
            "/b/?size=0&status=302&Location=http://WEB/c/in": 302,
        },
    ),
    "uri-without-slash": Translation(
        "location /a { proxy_pass http://WEB/; }",
        WEB,
        ["pattern = '^/a(.*)', rewrite = '/$1'"],
        {"/a": 200, "/ab?c": 200},
    ),
    "headers": Translation(
        f"""location / {{
            {PROXY} proxy_set_header Host $http_host; proxy_set_header X-Set "a $scheme"; proxy_set_header X-User "";
            proxy_hide_header X-Hidden; add_header X-Added a always;
        }}""",
        WEB + 'request-header = ["X-Set: a $scheme", "-X-User"]\nresponse-header = ["-X-Hidden", "+X-Added: a"]',
        [],
        {"/ | X-Set: b | X-User: root | X_User: root": 200, "/?size=9&status=404&X-Hidden=a&X-Added=b": 404},
        ("Host", "X-Set", "X-User", "X_User", "X-Hidden", "X-Added"),
    ),
    "proxy-redirect": Translation(
        """location /a/ { proxy_pass http://WEB/; proxy_redirect / /a/; }
        location /b/ { proxy_pass http://WEB/; proxy_redirect off; }""",
        WEB,
        [
            "path = '/a', strip-path = true, rewrite-redirects = true",
            "path = '/b', strip-path = true, rewrite-redirects = false",
        ],
        {"/a/?size=0&status=302&Location=/in": 302, "/b/?size=0&status=302&Location=http://WEB/in": 302},
    ),
    "named-upstream": Translation(
        f"location / {{ {PROXY} proxy_set_header Host backend; proxy_redirect http://backend/ /; }}",
        WEB + "request-header = 'Host: backend'\nresponse-header = '~Location: ^http://backend/ -> /'",
        [],
        {"/?size=0&status=302&Location=http://backend/in": 302},
    ),
    "read-timeout": Translation(
        f"location / {{ {PROXY} proxy_read_timeout 100ms; }}", WEB + 'response-timeout = "100ms"', [], {"/silent": 504}
    ),
    "bodies": Translation(
        f"""location / {{ {PROXY} client_max_body_size 1k; }}
        location /large/ {{ {PROXY} client_max_body_size 0; }}
        location /streamed/ {{ {PROXY} proxy_http_version 1.1; proxy_request_buffering off; proxy_buffering off; }}""",
        WEB + 'body-max = "1kb"',
        [
            "path = '/large', body-max = '0'",
            "path = '/streamed', body-max = '1mb', request-buffering = false, response-buffering = false",
        ],
        {
            f"POST {path}{framing}": status
            for path, status in {"/": 413, "/large/": 200, "/streamed/": 200}.items()
            for framing in ["", " | Transfer-Encoding: chunked"]
        },
    ),
    "php": Translation(
        rf"""index index.php index.html;
        location / {{ try_files $uri $uri/ /index.php?$args; }}
        location ^~ /uploads/ {{ }}
        location ~ \.php$ {{ {RUN} }}""",
        PHP,
        ["path = '/uploads', files = 'site'"],
        {"/": 200, "/cart?a": 200, "/docs/": 200, "/tool.php": 200, "/uploads/a.txt": 200}
        | {"/uploads/shell.php": (404, 200)},
    ),
    "php-with-one-script": Translation(
        rf"""location / {{ try_files $uri /index.php?$args; }}
        location = /index.php {{ {RUN} }}
        location ~ \.php$ {{ return 404; }}""",
        PHP + 'index = ""',
        ["path = '=/index.php'", r"pattern = '\.php$', respond = 404"],
        {"/": 200, "/docs/": 200, "/index.php": 200, "/tool.php": 404, "/tool.php/a": (404, 200)},
    ),
}

PAGES = dict.fromkeys(["/", "/about", "/app.js", "/both", "/docs", "/docs/", "/empty/", "/missing"], 200)
FILES_AND_RESPONSES = {
    "root": Translation(
        "index home.txt index.html;",
        SITE + 'index = ["home.txt", "index.html"]',
        [],
        {"/": 200, "/docs/": 200, "/docs?a": 301, "/empty/": 403, "/missing": 404, "POST /app.js": 405},
    ),
    "alias": Translation(
        "location /a/ { alias site/static/; } location = /b { alias site/about.html; }",
        SITE,
        [
            "path = '/a', files = 'site/static', strip-path = true",
            "path = '=/b', files = 'site', rewrite = '/about.html'",
        ],
        {"/a/a.js": 200, "/a/old/a.txt": 200, "/a../app.js": 404, "/a/app.js": 404, "/b": 200},
    ),
    "try-files": Translation(
        "location / { try_files $uri $uri/ $uri.html /index.html; }",
        SITE + 'fallback = ["{path}.html", "/index.html"]',
        [],
        PAGES | {"/both": 301, "/docs": 301, "/empty/": (200, 403)},
    ),
    "try-files-without-directories": Translation(
        "location / { try_files $uri /index.html; }", SITE + 'index = ""\nfallback = "/index.html"', [], PAGES
    ),
    "try-files-with-pages-first": Translation(
        "location / { try_files $uri $uri.html $uri/index.html /index.html; }",
        SITE + 'index = ""\nfallback = ["{path}.html", "{path}/index.html", "/index.html"]',
        [],
        PAGES,
    ),
    "try-files-404": Translation(
        "location / { try_files $uri $uri/ =404; }",
        WEB + SITE + 'fallback = "none"',
        [],
        {"/app.js": 200, "/docs/": 200, "/about": 404},
    ),
    "try-files-only-pages": Translation(
        "location / { try_files $uri.html =404; }",
        SITE,
        ["path = '/', rewrite = '{path}.html'"],
        {"/about": 200, "/about.html": 404, "/app.js": 404, "/docs/home.txt": 404},
    ),
    "try-files-upstream": Translation(
        f"location / {{ try_files $uri @web; }} location @web {{ {PROXY} }}",
        WEB + SITE + 'index = ""\nfallback = "replicas"',
        [],
        PAGES | {"POST /cart": 200},
    ),
    "expires": Translation(
        "location /static/ { expires 30d; } location /docs/ { expires -1; }",
        SITE,
        [
            "path = '/static', response-header = 'Cache-Control: max-age=2592000'",
            "path = '/docs', response-header = 'Cache-Control: no-cache'",
        ],
        {"/static/a.js": 200, "/docs/home.txt": 200},
        ("Cache-Control",),
    ),
    "gzip": Translation(
        f"gzip on; gzip_types text/plain; location / {{ {PROXY} }}",
        WEB + "compress = true",
        [],
        {f"/?size=9999{query} | Accept-Encoding: gzip": 200 for query in ["", "&Content-Type=image/png"]},
        ("Content-Encoding",),
    ),
    "return": Translation(
        """location /site/ { return 301 https://b.example$request_uri; }
        location /page/ { return 302 /b; }
        location /old/ { rewrite ^/old/(.*) /b/$1 permanent; }
        location /ok/ { return 200 "ok"; }
        location /gone/ { return 404; }""",
        SITE,
        [
            "path = '/site', redirect = 'https://b.example 301'",
            "pattern = '^/page/', location = '/b?', respond = 302",
            "pattern = '^/old/(.*)', location = '/b/$1', respond = 301",
            "path = '/ok', body = 'ok'",
            "path = '/gone', respond = 404",
        ],
        {"/site/a%20b?c": 301, "/page/a?token=1": 302, "/old/a?b": 301, "POST /ok/": 200, "/gone/a": 404},
    ),
    "rewrite": Translation(
        f"location / {{ rewrite ^/old/(.*) /new/$1 break; {PROXY} }}",
        WEB,
        ["pattern = '^/old/(.*)', rewrite = '/new/$1'"],
        {"POST /old/a%20b?c": 200, "/other": 200},
    ),
    "error-page": Translation(
        "error_page 404 /404.html;",
        SITE + 'error-page = "404=site/404.html"\nhtml-errors = true',
        [],
        {"/missing": 404, "/missing | Accept: text/html": 404, "/missing | Accept: application/json": 404},
    ),
}

ACCESS = {
    "allow": Translation(
        f"deny 127.0.0.3; allow 127.0.0.2/31; deny all; location / {{ {PROXY} }}",
        WEB + 'allow = "127.0.0.2/31"\ndeny = "127.0.0.3"',
        [],
        {"/ | Inside: 1": 200, "/": 403, "/ | X-Forwarded-For: 127.0.0.2 | X-Real-IP: 127.0.0.2": 403},
    ),
    "inherited-password": Translation(
        rf"""{PASSWORD}
        location /api/ {{ auth_basic off; {PROXY} }}
        location /api/admin/ {{ {PROXY} }}
        location ~ \.log$ {{ {PROXY} }}""",
        WEB + 'basic-auth-file = "users"',
        [r"pattern = '\.log$'", "path = '/api/admin'", "path = '/api', basic-auth-file = ''"],
        {"/api/a": 200, "/api/admin/a": 401, "/api/a.log": 401, f"/api/admin/a | {LOGIN}": 200}
        | {"/api/ADMIN/a": (401, 200)},
    ),
    "inherited-list": Translation(
        f"{INSIDERS} location / {{ allow 127.0.0.0/8; deny all; {PROXY} }} location /admin/ {{ {PROXY} }}",
        WEB + 'allow = "127.0.0.2"',
        ["path = '/admin'", "path = '/', allow = '127.0.0.0/8'"],
        {"/": 200, "/admin/": 403, "/admin/ | Inside: 1": 200},
    ),
    "inherited-by-script": Translation(
        rf"""{PASSWORD} index index.php;
        location ~ \.php(/|$) {{ {RUN} }}
        location / {{ auth_basic off; }}""",
        PHP + 'basic-auth-file = "users"',
        [r"pattern = '\.php$'", "path = '/', basic-auth-file = ''"],
        {"/app.js": 200, "/tool.php": 401, "/tool.php/a": 401, "/": (307, 401), f"/tool.php | {LOGIN}": 200},
    ),
    "inherited-by-redirect": Translation(
        f"{PASSWORD} location = /a {{ return 301 /a/; }} location /a/ {{ auth_basic off; {PROXY} }}",
        WEB + 'basic-auth-file = "users"',
        ["path = '=/a', location = '/a/', respond = 301", "path = '/a', basic-auth-file = ''"],
        {"/a/": 200, f"/a | {LOGIN}": 301},
    ),
    "both-lists": Translation(
        f"""deny 127.0.0.1; allow 127.0.0.3; deny all;
        location /a/ {{ allow all; {PROXY} }}
        location /b/ {{ deny 127.0.0.1; {PROXY} }}""",
        WEB + 'deny = "127.0.0.1"\nallow = "127.0.0.3"',
        ["path = '/a', allow = 'all', deny = []", "path = '/b', allow = 'all', deny = '127.0.0.1'"],
        {"/": 403, "/a/": 200, "/b/": 403, "/b/ | Inside: 1": 200},
    ),
    "deny-alone": Translation("deny all;", 'deny = "all"', [], {"/": 403}),
    "later-rule": Translation(
        rf"location /admin/ {{ {PASSWORD} {PROXY} }} location ~ \.png$ {{ {PROXY} }}",
        WEB,
        [r"pattern = '\.png$'", "path = '/admin', basic-auth-file = 'users'"],
        {"/admin/a": 401, f"/admin/a | {LOGIN}": 200, "/admin/a.png": (401, 200)},
    ),
    "rewrite-last": Translation(
        f"""location /v1/ {{ rewrite ^/v1/(.*) /api/$1 last; }}
        location /old/ {{ rewrite ^/old/(.*) /$1 last; }}
        location /api/admin/ {{ {INSIDERS} proxy_pass http://API; }}
        location /api/ {{ proxy_pass http://API; }}
        location /other/ {{ proxy_pass http://API/; }}
        location /hidden/ {{ return 404; }}
        location / {{ {PROXY} }}""",
        WEB,
        [
            "pattern = '^/v1/(.*)', rewrite = '/api/$1', app = 'api'",
            "pattern = '^/old/(.*)', rewrite = '/$1'",
            "path = '/api/admin', app = 'api', allow = '127.0.0.2'",
            "path = '/api', app = 'api'",
            "path = '/other', app = 'api', strip-path = true",
            "path = '/hidden', respond = 404, deny = 'all'",
        ],
        {"/v1/a": 200, "/v1/admin/a": 403, "/v1/admin/a | Inside: 1": 200, "/other/hidden/a": 200}
        | {"/hidden/a": 404, "/old/hidden/a": (403, 404)},
    ),
    "auth-request": Translation(
        f"location / {{ auth_request /session; {PROXY} }} location = /session {{ internal; proxy_pass http://API; }}",
        WEB + 'forward-auth = "http://API/session"',
        ["path = '=/session', internal = true"],
        {"/": 401, "/ | Cookie: session=1": 200, "/session | Cookie: session=1": 404},
    ),
    "limit-req": Translation(
        f"limit_req_status 429; location / {{ limit_req zone=clients burst=2 nodelay; {PROXY} }}",
        WEB + 'rate-limit = "1/m"\nrate-limit-burst = 3',
        [],
        {"/1": 200, "/2": 200, "/3": 200, "/4": 429, "/ | Inside: 1": 200},
    ),
}

TRANSLATIONS = LOCATIONS | PROXYING | FILES_AND_RESPONSES | ACCESS
