"""A lock or an election is pickled as the call of the client's method that makes it."""

import copy
import io
import pickle

import pytest

import tenure
import tenure.aio
from keeper_bed import LONG_MS
from tenure import Permit

OPTIONS = {"ttl_ms": 9000, "wait_ms": 70, "meta": b"m", "on_lost": print}
LOCKS = {
    "plain": lambda client: client.lock("a", ttl_ms=9000),
    "unfair": lambda client: client.lock("a", fair=False, namespace="other", **OPTIONS),
    "limited": lambda client: client.lock("a", max_hold_ms=500, **OPTIONS),
    "list of one": lambda client: client.lock(["a"], **OPTIONS),
    "readers": lambda client: client.lock(["a", "b"], shared=True, **OPTIONS),
    "quota": lambda client: client.lock("a", permits=iter([Permit("q", limit=3)]), **OPTIONS),
    "semaphore": lambda client: client.semaphore("a", limit=5, weight=2, **OPTIONS),
    "campaign": lambda client: client.election("a", namespace="other").campaign(**OPTIONS),
}
MAKERS = {**LOCKS, "election": lambda client: client.election("a", namespace="other")}

each_client = pytest.mark.parametrize("package", [tenure, tenure.aio], ids=["blocking", "aio"])


def modules_in_pickle(thing):
    class Recorder(pickle.Unpickler):
        def find_class(self, module, name):
            modules.add(module)
            return super().find_class(module, name)

    modules = set()
    Recorder(io.BytesIO(pickle.dumps(thing))).load()
    return modules


@each_client
@pytest.mark.parametrize("kind", MAKERS)
def test_it_names_no_internal_module(package, kind):
    client = package.Client("api.sock", namespace="ours")
    modules = modules_in_pickle(MAKERS[kind](client))
    assert [module for module in modules if module.startswith("tenure._")] == []


@each_client
@pytest.mark.parametrize("kind", LOCKS)
def test_a_lock_keeps_its_arguments(package, kind):
    def arguments_of(lock):
        core = getattr(lock, "_core", lock)
        return type(lock), core._spec, core._wait_ms, core._on_lost

    lock = LOCKS[kind](package.Client("api.sock", namespace="ours"))
    assert arguments_of(pickle.loads(pickle.dumps(lock))) == arguments_of(lock)


def test_an_election_keeps_its_key_and_namespace(client, space):
    election = client.election("a", namespace=space[:40] + "-other")
    with pickle.loads(pickle.dumps(election)).campaign(ttl_ms=LONG_MS) as term:
        assert election.leader().token == term.token


def test_a_lock_that_is_pickled_with_its_client_goes_on_using_it(client):
    client, lock = pickle.loads(pickle.dumps([client, client.lock("a", ttl_ms=LONG_MS)]))
    assert lock._core._client is client._core


def test_a_shallow_copy_of_a_blocking_lock_shares_the_leases(client):
    duplicate = copy.copy(lock := client.lock("a", ttl_ms=LONG_MS))
    lock.acquire()
    duplicate.release()
    assert not lock.locked()


class Tenant:
    """Puts a prefix before each key, and keeps a lock and an election of its own."""

    def __init__(self):
        super().__init__("api.sock")
        self.jobs = [self.lock("a", ttl_ms=LONG_MS), self.semaphore("b", limit=2, ttl_ms=LONG_MS)]
        self.leaders = self.election("c")

    def lock(self, key, **options):
        return super().lock(f"acme/{key}", **options)

    def semaphore(self, key, **options):
        return super().semaphore(f"acme/{key}", **options)

    def election(self, key, **options):
        return super().election(f"acme/{key}", **options)


class SyncTenant(Tenant, tenure.Client):
    pass


class AioTenant(Tenant, tenure.aio.Client):
    pass


@pytest.mark.parametrize("duplicate", [lambda one: pickle.loads(pickle.dumps(one)), copy.deepcopy])
@pytest.mark.parametrize("kind", [SyncTenant, AioTenant])
def test_the_locks_of_a_subclass_keep_their_keys(kind, duplicate):
    def keys_of(locks):
        return [getattr(lock, "_core", lock)._spec.key for lock in locks]

    client = kind()
    assert keys_of(duplicate(client).jobs) == ["acme/a", "acme/b"]
    assert keys_of(map(duplicate, client.jobs)) == ["acme/a", "acme/b"]
    assert keys_of([duplicate(client.leaders).campaign(ttl_ms=LONG_MS)]) == ["acme/c"]


class Service:
    def __init__(self, client):
        self.lock = client.lock("a", ttl_ms=LONG_MS, on_lost=self.stop)

    def stop(self, lease):
        raise NotImplementedError


@pytest.mark.parametrize("duplicate", [lambda one: pickle.loads(pickle.dumps(one)), copy.deepcopy])
def test_a_callback_may_be_a_method_of_the_locks_owner(client, duplicate):
    service = duplicate(Service(client))
    assert service.lock._core._on_lost == service.stop


@each_client
def test_a_shallow_copy_keeps_what_the_program_has_added(package):
    lock = package.Client("api.sock").lock("a", ttl_ms=LONG_MS)
    lock.name = "ours"
    assert copy.copy(lock).name == "ours"
