"""Django, with ATOMIC_REQUESTS and its CSRF check."""

import json
from contextlib import contextmanager, nullcontext
from urllib.parse import urlsplit

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection, transaction
from django.http import HttpResponse
from django.urls import path
from django.views.decorators.csrf import csrf_exempt
from shop import POOL_SIZE, URL, Shop
from xcron.django import callback, database, long_job

url = urlsplit(URL)
default = {"NAME": url.path[1:], "USER": "root", "HOST": url.hostname, "PORT": url.port, "CONN_MAX_AGE": 60}
default |= {"ENGINE": "django.db.backends." + url.scheme.replace("sqlite", "sqlite3"), "ATOMIC_REQUESTS": True}
if POOL_SIZE:
    default |= {"CONN_MAX_AGE": 0, "OPTIONS": {"pool": {"max_size": POOL_SIZE, "timeout": 2}}}
settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["127.0.0.1"],
    MIDDLEWARE=["django.middleware.csrf.CsrfViewMiddleware"],
    DATABASES={"default": default},
)
app = get_wsgi_application()


class DjangoShop(Shop):
    database = staticmethod(database())

    @contextmanager
    def begin(self):
        with transaction.atomic():
            yield connection

    def loose(self):
        return nullcontext(connection)

    def effect(self, _, *row):
        connection.cursor().execute("INSERT INTO effects VALUES (%s, %s)", row)

    def unavailable(self):
        return HttpResponse(status=503)


@csrf_exempt
@transaction.non_atomic_requests
def act(request, action):
    text, status = shop.act(action, json.loads(request.body))
    return HttpResponse(text, status=status)


shop = DjangoShop()
urlpatterns = [
    *(path(f"xcron/{name}", callback(shop.receiver)(handler)) for name, handler in shop.callbacks.items()),
    path("xcron/job", long_job(shop.receiver)(shop.handle)),
    path("<action>", act),
]
