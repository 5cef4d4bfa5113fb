"""The Django application of two_sites.py. It repeats nothing that fails."""

import os
import secrets

import shop_settings
from django.conf import settings
from django.core.cache import cache
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path
from redis import Redis
from redis.backoff import NoBackoff
from redis.retry import Retry

TTL_S = 900

redis = Redis.from_url(os.environ["REDIS_URL"], retry=Retry(NoBackoff(), 0))


def visit(request: HttpRequest) -> HttpResponse:
    request.session["visits"] = request.session.get("visits", 0) + 1
    return look(request)


def look(request: HttpRequest) -> HttpResponse:
    return HttpResponse(request.session.get("visits", 0))


def logout(request: HttpRequest) -> HttpResponse:
    request.session.flush()
    return look(request)


def use_cache(request: HttpRequest) -> HttpResponse:
    """Calls each method of the cache but `clear`, and then sets a key that both sites share."""
    page, number, other = (secrets.token_hex(8) for _ in range(3))

    assert cache.add(page, b"\0\xff", TTL_S) and not cache.add(page, "late")
    assert cache.get(page) == b"\0\xff" and cache.has_key(page)
    assert cache.touch(page, None) and cache.touch(page, TTL_S)
    assert cache.incr_version(page) == 2 and cache.decr_version(page, version=2) == 1

    assert cache.get_or_set(number, 5) == 5
    assert cache.incr(number, 3) == 8 and cache.decr(number) == 7

    cache.set_many({number: 1, other: ["a"]}, TTL_S)
    assert cache.get_many([number, other]) == {number: 1, other: ["a"]}
    cache.delete_many([number, other])
    assert cache.delete(page) and not cache.get_many([page, number, other])

    cache.set("shared", page, TTL_S)
    return HttpResponse(0)


def clear(request: HttpRequest) -> HttpResponse:
    cache.clear()
    return HttpResponse(redis.dbsize())


def hit(request: HttpRequest, window_s: int) -> HttpResponse:
    key = f"limit:{window_s}"
    count, _ = redis.pipeline().incr(key).expire(key, window_s, nx=True).execute()
    return HttpResponse(count)


def dump(request: HttpRequest) -> HttpResponse:
    keys = sorted(set(redis.scan_iter()))
    return HttpResponse(
        f"{key} {redis.get(key)} {redis.pexpiretime(key)}\n" for key in keys
    )


urlpatterns = [
    path("visit", visit),
    path("look", look),
    path("logout", logout),
    path("cache", use_cache),
    path("clear", clear),
    path("hit/<int:window_s>", hit),
    path("dump", dump),
]

usual = {name: value for name, value in vars(shop_settings).items() if name.isupper()}
settings.configure(
    **usual | {"ROOT_URLCONF": __name__, "DEBUG_PROPAGATE_EXCEPTIONS": True}
)
application = get_wsgi_application()
