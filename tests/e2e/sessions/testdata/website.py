"""A Django site with the same pages as website.mjs. The module "guide" has the guide's code."""
import os
from urllib.request import Request, urlopen

import guide
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.cache import cache
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=["localhost"],
    CACHES=guide.CACHES,
    LOGGING_CONFIG=None,  # Errors then go to standard error.
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY=os.environ["SESSION_SECRET"],
    SESSION_ENGINE=guide.SESSION_ENGINE,
    SESSION_SAVE_EVERY_REQUEST=True,
)


def enter(request: HttpRequest) -> HttpResponse:
    request.session.cycle_key()
    request.session["user"] = request.GET["user"]
    return HttpResponse("welcome")


def leave(request: HttpRequest) -> HttpResponse:
    request.session.flush()
    return HttpResponse("goodbye")


def user(request: HttpRequest) -> HttpResponse:
    return HttpResponse(request.session.get("user", "nobody"))


async def visit(request: HttpRequest) -> HttpResponse:
    visits = await request.session.aget("visits", 0) + 1
    await request.session.aset("visits", visits)

    # A counter in the cache must agree, whatever happens to the nodes.
    name = await request.session.aget("user")
    await cache.aadd(name, 0, timeout=None)
    assert await cache.aincr(name) == visits
    return HttpResponse(visits)


def slow(request: HttpRequest) -> HttpResponse:
    name = request.session["user"]
    urlopen(Request(request.GET["meanwhile"], headers={"Cookie": request.headers["Cookie"]})).close()
    if request.GET["then"] == "change":
        request.session["cart"] = "tea"
    return HttpResponse(name)


urlpatterns = [
    *(path(view.__name__, view) for view in (enter, leave, user, visit, slow)),
    path("login", guide.limited(user)),
    path("hundred", guide.limited(user, "limits/hundred/", limit=100)),
    path("one", guide.limited(user, "limits/one/", limit=1, seconds=1.45)),
]

wsgi = get_wsgi_application()
asgi = get_asgi_application()
