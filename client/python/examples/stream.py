"""A FastAPI server on which each user may have one stream open. README.md has its limits."""
# mypy: allow-subclassing-any, allow-untyped-decorators
import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator

import tenure.aio
from fastapi import FastAPI
from fastapi.responses import Response, StreamingResponse
from starlette.types import Receive, Scope, Send

app = FastAPI()
client = tenure.aio.Client()


class LimitedStream(StreamingResponse):
    def __init__(self, key: str, content: AsyncIterator[str]) -> None:
        super().__init__(content, media_type="text/plain")
        self.key = key

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        # From ASGI 2.4 on, Starlette leaves it to the server to report a disconnect, and some
        # never do.
        scope = {**scope, "asgi": {"version": "3.0", "spec_version": "2.3"}}
        lease = None
        try:
            async with client.semaphore(self.key, limit=1, ttl_ms=10_000, wait_ms=1_000) as lease:
                async with contextlib.aclosing(self.body_iterator):  # runs the generator's cleanup
                    await super().__call__(scope, receive, send)  # ends when the reader leaves
        except tenure.LockLostError:
            pass  # The stream is complete, although it was not counted to its end.
        except tenure.TenureError as error:
            if lease is not None:
                raise  # The status has been sent.
            status = {tenure.LockTimeoutError: 429, tenure.InvalidError: 400}.get(type(error), 503)
            await Response(status_code=status)(scope, receive, send)


async def ticks() -> AsyncIterator[str]:
    for number in itertools.count():  # your work
        yield f"tick {number}\n"
        await asyncio.sleep(0.5)


@app.get("/feed/{user}")
async def feed(user: str) -> Response:
    return LimitedStream(f"feeds/{user}", ticks())
