"""A Django application with sessions, a rate limit and a lock. It repeats nothing that fails."""

import os
import sys
import time

from django.conf import settings
from django.http import HttpRequest, HttpResponse
from django.urls import path
from limits import RateLimitItemPerDay, storage, strategies
from redis import Redis

redis = Redis.from_url(settings.REDIS_URL)
limiter = strategies.FixedWindowRateLimiter(
    storage.storage_from_string(settings.REDIS_URL)
)


def visit(request: HttpRequest) -> HttpResponse:
    request.session["visits"] = request.session.get("visits", 0) + 1
    return HttpResponse(str(request.session["visits"]))


def order(request: HttpRequest, offer: str, limit: int) -> HttpResponse:
    rate = RateLimitItemPerDay(limit)
    if request.method == "GET":
        return HttpResponse(str(limiter.storage.get(rate.key_for(offer))))
    return HttpResponse(status=200 if limiter.hit(rate, offer) else 429)


def receipt(request: HttpRequest) -> HttpResponse:
    lock = redis.lock("printer", timeout=30, sleep=0.02, blocking_timeout=1)
    if not lock.acquire():
        return HttpResponse(status=409)
    try:
        # All processes of a machine share this clock, so the file shows any two holders at once.
        start = time.monotonic_ns()
        time.sleep(0.01)
        with open(os.environ["PRINTER"], "a") as printer:
            printer.write(f"{start} {time.monotonic_ns()}\n")
    finally:
        lock.release()
    return HttpResponse()


def handler500(request: HttpRequest) -> HttpResponse:
    error = sys.exc_info()[1]
    return HttpResponse(f"{type(error).__name__}: {error}", status=500)


urlpatterns = [
    path("visit", visit),
    path("order/<offer>/<int:limit>", order),
    path("receipt", receipt),
]
