"""What a pickle or a copy of a client keeps, and that a pickle names only public modules."""

import copy
import pickle
import threading

import pytest

import tenure
import tenure.aio

pytestmark = pytest.mark.pure

CLIENTS = pytest.mark.parametrize("kind", [tenure.Client, tenure.aio.Client], ids=["sync", "aio"])
ADDRESSES = ["api.sock", "tenure:///run/api.sock?token_file=token",
             "tenure://127.0.0.1,[::1]:9?ca_file=/a%20%26%23%25%FF+b&token_file=token"]


def pickled(one):
    return pickle.loads(pickle.dumps(one))


DUPLICATES = pytest.mark.parametrize("duplicate", [pickled, copy.copy, copy.deepcopy])


def core_of(client):
    return getattr(client, "_core", client)


class Tenant:
    """Has a constructor of its own, and an attribute in a slot."""

    __slots__ = ("name",)

    def __init__(self, name):
        super().__init__("api.sock", namespace=name)
        self.name, self.notes = name, [self]


class Guarded:
    """Keeps an attribute out of its state, and replaces all attributes when it is loaded."""

    def __init__(self):
        super().__init__("api.sock", namespace="guarded")
        self.guard = threading.Lock()

    def __getstate__(self):
        return {name: value for name, value in vars(self).items() if name != "guard"}

    def __setstate__(self, state):
        self.__dict__ = state
        self.guard = threading.Lock()


class SyncTenant(Tenant, tenure.Client):
    pass


class AioTenant(Tenant, tenure.aio.Client):
    pass


class SyncGuarded(Guarded, tenure.Client):
    pass


class AioGuarded(Guarded, tenure.aio.Client):
    pass


@CLIENTS
@pytest.mark.parametrize("address", ADDRESSES)
@pytest.mark.parametrize("protocol", range(pickle.HIGHEST_PROTOCOL + 1))
def test_a_pickle_names_no_internal_module(kind, address, protocol):
    client = kind(address)
    assert b"_internal" not in pickle.dumps(client, protocol)


@CLIENTS
@DUPLICATES
@pytest.mark.parametrize("address", ADDRESSES)
def test_a_duplicate_keeps_the_arguments_wherever_it_is_made(
        kind, duplicate, address, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("TENURE_NAMESPACE", raising=False)
    monkeypatch.setenv("TENURE_SOCKET", address)
    client = kind(owner="me", deadline_ms=123, connections_idle_max=3)
    monkeypatch.chdir("/")
    monkeypatch.setenv("TENURE_SOCKET", "other.sock")
    monkeypatch.setenv("TENURE_NAMESPACE", "other")
    other = duplicate(client)
    assert (other.namespace, other.owner_id, other.deadline_ms) == ("default", "me", 123)
    pool, original = core_of(other)._pool, core_of(client)._pool
    assert (pool._url or pool._path, pool._idle_max) == (original._url or b"api.sock", 3)
    assert (pool is original) == (duplicate is copy.copy)


@CLIENTS
@DUPLICATES
def test_only_a_copy_keeps_a_generated_owner(kind, duplicate):
    client = kind("api.sock")
    assert (client.owner_id == duplicate(client).owner_id) == (duplicate is not pickled)


@DUPLICATES
@pytest.mark.parametrize("kind", [SyncTenant, AioTenant])
def test_a_duplicate_keeps_a_subclass_and_its_attributes(kind, duplicate):
    other = duplicate(client := kind("acme"))
    assert (type(other), other.name, other.namespace) == (kind, "acme", "acme")
    assert other.notes == [client if duplicate is copy.copy else other]


@DUPLICATES
@pytest.mark.parametrize("kind", [SyncGuarded, AioGuarded])
def test_a_subclass_may_choose_its_state(kind, duplicate):
    other = duplicate(client := kind())
    assert other.namespace == "guarded" and other.guard is not client.guard
