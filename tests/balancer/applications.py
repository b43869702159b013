"""Ordinary web applications that are unaware of the balancer, and the usual commands to start them.

The fixture `applications` writes the applications to a directory. All applications except the static sites have the
same routes:

- `/` returns a greeting. `/login` sets a cookie (Secure if the application sees an HTTPS request) and redirects to
  `/who`, which returns the URL, client address, cookie and headers that the application sees.
- `/upload` returns the hash of the body, `/events` streams events, and `/echo` is a WebSocket where supported.
"""

import os
import shlex

from support.ports import claim
from support.web_servers import start_server

FLASK = """
import hashlib, time
from flask import Flask, redirect, request, url_for

app = Flask(__name__)

@app.get("/")
def home():
    return "<h1>hello from Flask</h1>"

@app.get("/login")
def login():
    answer = redirect(url_for("who", _external=True))
    answer.set_cookie("visitor", "ann", secure=request.is_secure, httponly=True)
    return answer

@app.get("/who")
def who():
    client = request.access_route[0]
    return {"url": request.url, "client": client, "visitor": request.cookies.get("visitor"), "headers": dict(request.headers)}

@app.post("/upload")
def upload():
    seen = hashlib.blake2b()
    while part := request.stream.read(1 << 20):
        seen.update(part)
    return seen.hexdigest()

@app.get("/events")
def events():
    def each():
        for number in range(100):
            yield f"data: {number}\\n\\n"
            time.sleep(0.2)
    return app.response_class(each(), mimetype="text/event-stream")
"""

DJANGO = """
import hashlib, os, time
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, HttpResponseRedirect, JsonResponse, StreamingHttpResponse
from django.urls import path

settings.configure(
    ROOT_URLCONF=__name__, SECRET_KEY="for a test", ALLOWED_HOSTS=["*"],
    MIDDLEWARE=["django.middleware.security.SecurityMiddleware"],
    SECURE_SSL_REDIRECT="ONLY_TLS" in os.environ,
)

def home(request):
    return HttpResponse("<h1>hello from Django</h1>")

def login(request):
    answer = HttpResponseRedirect(request.build_absolute_uri("/who"))
    answer.set_cookie("visitor", "ann", secure=request.is_secure(), httponly=True)
    return answer

def who(request):
    url, client = request.build_absolute_uri(), request.headers.get("X-Forwarded-For", "").split(",")[0]
    visitor, headers = request.COOKIES.get("visitor"), dict(request.headers)
    return JsonResponse({"url": url, "client": client, "visitor": visitor, "headers": headers})

def upload(request):
    seen = hashlib.blake2b()
    while part := request.read(1 << 20):
        seen.update(part)
    return HttpResponse(seen.hexdigest())

def events(request):
    def each():
        for number in range(100):
            yield f"data: {number}\\n\\n"
            time.sleep(0.2)
    return StreamingHttpResponse(each(), content_type="text/event-stream")

urlpatterns = [path("", home), *(path(view.__name__, view) for view in (login, who, upload, events))]
app = get_wsgi_application()
"""

EXPRESS = """
const [crypto, express, { WebSocketServer }] = [require("crypto"), require("express"), require("ws")];
const app = express().set("trust proxy", true);

app.get("/", (request, response) => response.send("<h1>hello from Express</h1>"));
app.get("/login", (request, response) => {
  response.cookie("visitor", "ann", { secure: request.secure, httpOnly: true });
  response.redirect(`${request.protocol}://${request.host}/who`);
});
app.get("/who", (request, response) => {
  const visitor = /visitor=(\\w+)/.exec(request.headers.cookie)?.[1] ?? null;
  const url = `${request.protocol}://${request.host}${request.url}`;
  response.json({ url, client: request.ip, visitor, headers: request.headers });
});
app.post("/upload", (request, response) => {
  const seen = crypto.createHash("blake2b512");
  request.on("data", (part) => seen.update(part)).on("end", () => response.send(seen.digest("hex")));
});
app.get("/events", (request, response) => {
  let number = 0;
  response.type("text/event-stream");
  const timer = setInterval(() => response.write(`data: ${number++}\\n\\n`), 200);
  response.on("close", () => clearInterval(timer));
});

const server = app.listen(Number(process.env.PORT), process.env.HOST);
new WebSocketServer({ server, path: "/echo" }).on("connection", (socket) => {
  socket.on("message", (message, isBinary) => socket.send(message, { binary: isBinary }));
});
"""

ASGI = """
import asyncio, hashlib, json

async def app(scope, receive, send):
    if scope["type"] == "websocket":
        return await echo(receive, send)
    if scope["type"] != "http":
        return None
    headers = {name.decode(): value.decode() for name, value in scope["headers"]}
    is_tls, path = scope["scheme"] == "https", scope["path"]
    site = f"{scope['scheme']}://{headers['host']}"
    if path == "/":
        await answer(send, "<h1>hello from ASGI</h1>")
    elif path == "/login":
        cookie = "visitor=ann; HttpOnly" + ("; Secure" if is_tls else "")
        await answer(send, "", 302, [(b"location", f"{site}/who".encode()), (b"set-cookie", cookie.encode())])
    elif path == "/who":
        visitor = headers.get("cookie", "").removeprefix("visitor=") or None
        await answer(send, json.dumps(
            {"url": site + path, "client": scope["client"][0], "visitor": visitor, "headers": headers}))
    elif path == "/upload":
        seen, is_more = hashlib.blake2b(), True
        while is_more:
            message = await receive()
            seen.update(message.get("body", b""))
            is_more = message.get("more_body", False)
        await answer(send, seen.hexdigest())
    elif path == "/events":
        await events(receive, send)
    else:
        await answer(send, "no such page", 404)

async def answer(send, text, status=200, headers=()):
    body = text.encode()
    headers = [(b"content-length", str(len(body)).encode()), *headers]
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": body})

async def events(receive, send):
    await receive()  # the request's empty body
    gone, number = asyncio.ensure_future(receive()), 0
    await send({"type": "http.response.start", "status": 200, "headers": [(b"content-type", b"text/event-stream")]})
    while not gone.done():
        await send({"type": "http.response.body", "body": f"data: {number}\\n\\n".encode(), "more_body": True})
        await asyncio.wait([gone], timeout=0.2)
        number += 1

async def echo(receive, send):
    await receive()
    await send({"type": "websocket.accept"})
    while (message := await receive())["type"] == "websocket.receive":
        await send({"type": "websocket.send", "text": message.get("text"), "bytes": message.get("bytes")})
"""

# Behind any proxy, nginx needs `absolute_redirect off`. Otherwise its redirects contain its own port.
NGINX = """
daemon off;
pid PORT.pid;
error_log stderr;
events {}
http {
    types { text/html html; }
    access_log off;
    absolute_redirect off;
    server { listen 127.0.0.1:PORT; root site; }
}
"""

# The commands as they would appear in the balancer's configuration file.
GUNICORN = "gunicorn --log-level warning --bind {host}:{port}"
COMMANDS = {
    "Flask": f"{GUNICORN} with_flask:app",
    "Django": f"{GUNICORN} with_django:app",
    "Express": "node with_express.js",
    "uvicorn": "uvicorn --log-level warning --host {host} --port {port} with_asgi:app",
    "nginx": "sh -c 'sed s/PORT/{port}/ nginx.conf > {port}.conf; exec nginx -p . -c {port}.conf'",
    "http.server": "python -m http.server --directory site --bind {host} {port}",
}
STATIC_SITES = ["nginx", "http.server"]
WITH_WEBSOCKETS = ["Express", "uvicorn"]

FILES = {
    "with_flask.py": FLASK,
    "with_django.py": DJANGO,
    "with_express.js": EXPRESS,
    "with_asgi.py": ASGI,
    "nginx.conf": NGINX,
    "site/index.html": "<h1>hello from a file</h1>",
    "site/folder/index.html": "<h1>hello from a folder</h1>",
}


def start_replica(name, folder):
    """Starts an application from COMMANDS independently of the balancer, and returns its address."""
    port = claim()
    words = shlex.split(COMMANDS[name].format(host="127.0.0.1", port=port))
    start_server(words, port, cwd=folder, env={**os.environ, "HOST": "127.0.0.1", "PORT": str(port)})
    return f"127.0.0.1:{port}"
