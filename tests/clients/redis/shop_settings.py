"""Settings of the Django application in shop.py. REDIS_URL is all that it knows of the store."""

import os

REDIS_URL = os.environ["REDIS_URL"]
CACHES = {
    "default": {
        "BACKEND": "django.core.cache.backends.redis.RedisCache",
        "LOCATION": REDIS_URL,
    }
}
SESSION_ENGINE = "django.contrib.sessions.backends.cache"
MIDDLEWARE = ["django.contrib.sessions.middleware.SessionMiddleware"]
ROOT_URLCONF = "shop"
ALLOWED_HOSTS = ["127.0.0.1", "testserver"]
SECRET_KEY = "only for tests"
