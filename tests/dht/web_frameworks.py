"""The tests of test_web_frameworks.py. Each runs in a process of its own, because Django's settings are global.

The libraries are unmodified and configured as their documentation recommends, each with its own database. These
features are not covered: Django's `set_many`, aiocache's `multi_set` with a TTL, and `incr` of django-redis. Those
three features use transactions or scripts.
"""

import asyncio
import os

import aiocache
import django.conf
import flask_caching
import flask_session
import redis
from django.core.cache import cache, caches
from django.http import HttpResponse
from django.test import Client
from django.urls import path
from django.views.decorators.cache import cache_page
from flask import Flask, session
from support.ports import address


def url(database):
    return f"redis://{os.environ['RESP']}/{database}"


def visits(request):
    request.session["visits"] = request.session.get("visits", 0) + 1
    return HttpResponse(request.session["visits"])


def counted(request):
    cache.set("count", cache.get("count", 0) + 1)
    return HttpResponse(cache.get("count"))


urlpatterns = [path("visits", visits)]


def test_django():
    django.conf.settings.configure(
        ALLOWED_HOSTS=["testserver"],
        CACHES={
            "default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url(1)},
            "package": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": url(2)},
        },
        MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
        ROOT_URLCONF=__name__,
        SESSION_ENGINE="django.contrib.sessions.backends.cache",
    )
    django.setup()
    # `cache_page` is applied here and not at the definition of `counted`, because it needs the configured settings.
    urlpatterns.append(path("counted", cache_page(100)(counted)))
    use_cache(caches["default"])
    use_cache(caches["package"])
    assert cache.set("n", 1) is None and cache.incr("n", 5) == 6 and cache.decr("n") == 5
    use_additions(caches["package"])
    browser, other = Client(), Client()
    assert [client.get("/visits").content for client in (browser, browser, other)] == [b"1", b"2", b"1"]
    assert [client.get("/counted").content for client in (browser, browser, other)] == [b"1", b"1", b"1"]
    assert caches["package"].set("kept", 1) and cache.clear() and caches["package"].get("kept") == 1
    assert browser.get("/visits").content == b"1"


def use_cache(cache):
    """Checks the API that all Django cache backends have."""
    value = {"a": [1, 2.5, None], "grün": b"\0\xff"}
    assert cache.add("k", value, timeout=100) and not cache.add("k", "other")
    assert cache.get("k") == value and "k" in cache and cache.get("missing", "default") == "default"
    assert cache.touch("k", 50) and not cache.touch("missing", 50)
    assert cache.get_or_set("made", lambda: "once") == cache.get_or_set("made", lambda: "twice") == "once"
    cache.set("forever", 1, timeout=None)
    cache.set("over", 1, timeout=0)
    assert cache.get_many(["k", "forever", "over"]) == {"k": value, "forever": 1}
    cache.delete_many(["k", "made"])
    assert cache.delete("forever") and not cache.delete("forever") and not cache.has_key("k")


def use_additions(cache):
    """Checks the extensions of django-redis."""
    cache.set("user:1", "a", timeout=100)
    cache.set("user:2", "b", timeout=None)
    assert 0 < cache.ttl("user:1") <= 100 and cache.ttl("user:2") is None
    assert sorted(cache.keys("user:*")) == sorted(cache.iter_keys("user:*")) == ["user:1", "user:2"]
    assert cache.persist("user:1") and cache.expire("user:2", 100) and cache.pttl("user:2") > 0


def test_flask():
    app = Flask(__name__)
    app.config |= {
        "SESSION_TYPE": "redis",
        "SESSION_REDIS": redis.Redis.from_url(url(3)),
        "CACHE_TYPE": "RedisCache",
        "CACHE_REDIS_URL": url(4),
    }
    flask_session.Session(app)
    cache = flask_caching.Cache(app)
    calls = []

    @app.get("/visits")
    def visits():
        session["visits"] = session.get("visits", 0) + 1
        return str(session["visits"])

    @app.get("/leave")
    def leave():
        session.clear()
        return ""

    @app.get("/cached")
    @cache.cached(timeout=100)
    def cached():
        calls.append("cached")
        return str(len(calls))

    @cache.memoize(timeout=100)
    def double(number):
        calls.append("double")
        return 2 * number

    browser, other = app.test_client(), app.test_client()
    assert [client.get("/visits").text for client in (browser, browser, other)] == ["1", "2", "1"]
    assert browser.get("/leave").text == "" and browser.get("/visits").text == "1"
    assert [client.get("/cached").text for client in (browser, other)] == ["1", "1"]
    with app.app_context():
        assert [double(2), double(2), double(3)] == [4, 4, 6] and calls.count("double") == 2
        cache.delete_memoized(double)
        assert double(2) == 4 and calls.count("double") == 3
        assert cache.set_many({"a": 1, "b": [2]}, timeout=100) and cache.get_many("a", "b", "c") == [1, [2], None]
        assert cache.add("c", 3) and not cache.add("c", 4) and cache.has("c") and cache.delete("c")
        assert cache.clear() and cache.get("a") is None
    assert other.get("/visits").text == "2", "sessions are stored in another database"


def test_aiocache():
    async def use(host, port):
        async with aiocache.Cache(aiocache.Cache.REDIS, endpoint=host, port=port, db=5, namespace="shop") as cache:
            assert await cache.set("k", {"a": 1}, ttl=100) and await cache.get("k") == {"a": 1}
            assert await cache.multi_set([("m", 1), ("n", 2)])
            assert await cache.multi_get(["m", "n", "o"]) == [1, 2, None]
            assert await cache.add("added", 1) and await cache.increment("n", 5) == 7
            assert await cache.expire("n", 50) and await cache.exists("n") and await cache.delete("n") == 1
            assert await cache.clear(namespace="shop") and not await cache.exists("m")

        calls = []

        @aiocache.cached(ttl=100, cache=aiocache.Cache.REDIS, endpoint=host, port=port, db=5)
        async def slow(number):
            calls.append(number)
            return number * 2

        assert [await slow(1), await slow(1), await slow(2)] == [2, 2, 4] and calls == [1, 2]

    asyncio.run(use(*address(os.environ["RESP"])))
