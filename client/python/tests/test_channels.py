"""Which renewals wait until a retired channel is closed, and what it costs to find that out."""

from unittest.mock import Mock

import pytest

from tenure import Item
from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc.remote import channels
from tenure._internal.rpc.call import Call

pytestmark = pytest.mark.pure


def test_a_renewal_is_compared_only_with_lost_writes_about_its_owner(monkeypatch):
    monkeypatch.setattr(channels, "may_shorten", compare := Mock(wraps=channels.may_shorten))
    monkeypatch.setattr(channels.Channels, "_start", Mock())
    table = channels.Channels()
    channel = table.current()
    calls = [Call(Request("renew", "ns", f"{n}", (Item(f"{n}"),), 9000), 1) for n in range(50)]
    for call in calls:
        table.retire(channel, call.request, None, None)
    assert not any(map(table.must_wait, calls)) and compare.call_count <= len(calls)
    table.retire(channel, Request("release", "ns", "7", (Item("7"),)), None, None)
    assert list(filter(table.must_wait, calls)) == [calls[7]]
    table.retire(channel, Request("purge", "ns"), None, None)
    assert all(map(table.must_wait, calls))
