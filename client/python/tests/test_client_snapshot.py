"""`Client.snapshot`: the parts that a node sends, joined to the snapshot file."""

import os
import subprocess

import pytest

from keeper_bed import LONG_MS
from tenure import Client, InternalError, InvalidError


def serve(fake, parts, size):
    """The node has a snapshot of `size` bytes, sends these parts, and then has discarded it."""
    def answer(peer, number, *_):
        if not parts:
            return peer.refuse(number, "INVALID", "INVALID")
        return peer.answer(number, fields={"snapshot": 7, "bytes": size}, data=parts.pop(0))

    fake.on_request = answer


def test_the_command_line_accepts_the_snapshot(client, tmp_path):
    client.claim("kept-in-the-snapshot", ttl_ms=LONG_MS)
    data = client.snapshot()
    assert b"kept-in-the-snapshot" in data
    (tmp_path / "snap").write_bytes(data)
    program = os.path.join(os.environ["TENURE_BUILD"], "tenure")
    subprocess.run([program, "snapshot", "inspect", tmp_path / "snap"], check=True)


def test_the_parts_are_joined_and_share_the_deadline(fake):
    serve(fake, [b"abc", b"de", b"f"], 6)
    with Client(fake.path) as client:
        assert client.snapshot() == b"abcdef"
    asked = [names for _, _, names in fake.requests]
    assert [(one.get("snapshot"), one.get("offset")) for one in asked] == [
        (None, None), (7, 3), (7, 5)]
    assert len({one["deadline_ns"] for one in asked}) == 1


@pytest.mark.parametrize("parts, error", [
    ([b"abc"], InvalidError), ([b"abc", b""], InternalError), ([b"abc", b"defg"], InternalError)])
def test_only_a_whole_snapshot_is_returned(fake, parts, error):
    serve(fake, list(parts), 6)
    with Client(fake.path) as client, pytest.raises(error):
        client.snapshot()
