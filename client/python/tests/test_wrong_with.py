"""Mixing up `with` and `async with` names the client that was meant."""

import asyncio
import contextlib
import sys
from unittest import mock

import pytest

import tenure.aio

pytestmark = pytest.mark.pure

USE_WITH = "blocks: use `with`, .* tenure.aio.Client"
USE_ASYNC_WITH = "use `async with`, .* tenure.Client"
if sys.version_info >= (3, 14):  # it misses the method that leaves the block first, and explains
    USE_WITH, USE_ASYNC_WITH = "mean to use 'with'", "mean to use 'async with'"

each_kind = pytest.mark.parametrize("make", [
    lambda client: client, lambda client: client.lock("box", ttl_ms=1000),
    lambda client: client.semaphore("box", limit=1, ttl_ms=1000), lambda client: client.watch(),
    lambda client: client.election("box").observe(),
], ids=["client", "lock", "semaphore", "watch", "observer"])


@each_kind
def test_async_with_on_a_blocking_object(make):
    async def enter():
        async with made:
            pass

    made = make(tenure.Client("/nobody/listens"))
    with pytest.raises(TypeError, match=USE_WITH):
        asyncio.run(enter())
    assert not hasattr(made, "__aenter__")
    assert not isinstance(made, contextlib.AbstractAsyncContextManager)


@each_kind
def test_with_on_an_asyncio_object(make):
    made = make(tenure.aio.Client("/nobody/listens"))
    with pytest.raises(TypeError, match=USE_ASYNC_WITH), made:
        pass
    assert not hasattr(made, "__enter__")
    assert not isinstance(made, contextlib.AbstractContextManager)


def test_a_mock_can_still_be_made_from_the_class():
    assert mock.create_autospec(tenure.Lock).acquire and mock.MagicMock(tenure.aio.Lock).acquire
