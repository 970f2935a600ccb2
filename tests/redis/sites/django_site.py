"""A Django application with sessions. Usage: django_site.py PORT"""

import sys

import django_settings
from django.conf import settings
from django.core.servers.basehttp import run
from django.core.wsgi import get_wsgi_application
from django.http import JsonResponse
from django.urls import path


def user(request):
    if "user" in request.GET:
        request.session["user"] = request.GET["user"]
    return JsonResponse({"user": request.session.get("user")})


settings.configure(
    DEBUG=True,
    SECRET_KEY="test",
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    **{name: value for name, value in vars(django_settings).items() if name.isupper()},
)
urlpatterns = [path("django", user)]
# With a thread for each request, no connection would last until a fault.
run("127.0.0.1", int(sys.argv[1]), get_wsgi_application(), threading=False)
