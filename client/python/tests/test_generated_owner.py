"""An owner that a client generates stays in its process."""

import base64
import copy
import os
import pickle
import subprocess
import sys

import pytest

from tenure import Client

SAVE = """
client = tenure.Client()
owner = client.owner_id
print(owner, base64.b64encode(pickle.dumps(client)).decode())
"""
LOAD = "print(pickle.loads(base64.b64decode(sys.argv[1])).owner_id)"
FORK = """
client = tenure.Client()
print(client.owner_id, flush=True)
for _ in range(2):
    if os.fork() == 0:
        print(client.owner_id, flush=True)
        os._exit(0)
    os.wait()
"""


def as_pid_1(code, *arguments):
    """Runs Python as pid 1 of a new PID namespace, or with a pid of 1 faked where that fails."""
    prefix = ["unshare", "--pid", "--fork"]
    if subprocess.run([*prefix, "true"], capture_output=True).returncode != 0:
        prefix, code = [], "os.getpid = lambda: 1\n" + code
    code = "import base64, os, pickle, sys, tenure\n" + code
    package = os.path.join(os.path.dirname(__file__), "..")
    return subprocess.check_output([*prefix, sys.executable, "-B", "-c", code, *arguments],
                                   cwd=package, text=True).split()


@pytest.mark.slow
def test_a_pickle_loaded_under_the_same_pid_has_another_owner():
    owner, saved = as_pid_1(SAVE)
    assert len({owner, *as_pid_1(LOAD, saved), *as_pid_1(LOAD, saved)}) == 3
    assert owner.encode() not in base64.b64decode(saved)


@pytest.mark.slow
def test_forked_children_with_one_pid_have_their_own_owners():
    assert len(set(as_pid_1("os.getpid = lambda: 1\n" + FORK))) == 3


def test_a_pickle_keeps_an_owner_that_was_given_and_no_connection(client):
    assert client.take("box", ttl_ms=60_000).ok
    with pickle.loads(pickle.dumps(client)) as loaded:
        assert loaded.owner_id == "me" and loaded.release("box").ok


@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy])
def test_a_copy_within_the_process_is_the_same_owner(duplicate):
    client = Client()
    assert client.owner_id == duplicate(client).owner_id


def test_deep_copies_of_an_unused_client_are_different_owners():
    template = Client()
    assert copy.deepcopy(template).owner_id != copy.deepcopy(template).owner_id
