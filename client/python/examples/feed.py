"""A Django server on which each user may have one stream open. README.md has its limits."""
# mypy: allow-untyped-decorators
import contextlib
import itertools
import time
from collections.abc import Iterator

import tenure
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse, StreamingHttpResponse
from django.urls import path
from django.views.decorators.http import require_GET

settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["localhost"], SECRET_KEY="example",
                   MIDDLEWARE=["django.middleware.gzip.GZipMiddleware"])
application = get_wsgi_application()
client = tenure.Client()


def ticks(user: str) -> Iterator[str]:
    with contextlib.suppress(tenure.LockLostError):  # A lost place does not break the stream.
        with client.semaphore(f"feeds/{user}", limit=1, ttl_ms=10_000, wait_ms=3_000):
            yield ""  # to the view
            for number in itertools.count():  # your work
                yield f"tick {number}\n"
                time.sleep(0.5)


@require_GET  # Django would run the stream for HEAD too, and send none of it.
def feed(request: HttpRequest, user: str) -> HttpResponse | StreamingHttpResponse:
    stream = ticks(user)
    try:
        next(stream)
    except tenure.TenureError as error:
        status = {tenure.LockTimeoutError: 429, tenure.InvalidError: 400}.get(type(error), 503)
        return HttpResponse(status=status)
    return StreamingHttpResponse(stream, content_type="text/plain",
                                 headers={"Content-Encoding": "identity"})


urlpatterns = [path("feed/<user>", feed)]
