"""django-redis behind a view, with the features that need scripts: counters and locks."""

import concurrent.futures

import django
from django.conf import settings
from django.core.cache import cache
from django.http import JsonResponse
from django.test import Client
from django.urls import path
from support.timeouts import WAIT_SECONDS_MAX

from frameworks.harness import URL

VISITORS = 4
VISITS = 10

settings.configure(
    ALLOWED_HOSTS=["testserver"],
    CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL}},
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
)
django.setup()


def visit(request):
    request.session["visits"] = request.session.get("visits", 0) + 1
    cache.incr("count:atomic")
    with cache.lock("lock", blocking_timeout=WAIT_SECONDS_MAX, sleep=0.01):
        cache.set("count:locked", cache.get("count:locked") + 1)
    return JsonResponse({"visits": request.session["visits"]})


urlpatterns = [path("", visit)]


def browse(_visitor):
    browser = Client()
    return [browser.get("/").json()["visits"] for _ in range(VISITS)]


def test_concurrent_requests_keep_sessions_and_counters():
    cache.set_many({"count:atomic": 0, "count:locked": 0})
    with concurrent.futures.ThreadPoolExecutor(VISITORS) as pool:
        assert list(pool.map(browse, range(VISITORS))) == [list(range(1, VISITS + 1))] * VISITORS
    assert cache.get("count:atomic") == cache.get("count:locked") == VISITORS * VISITS
    assert cache.delete_pattern("count:*") == 2
