"""Sandbox pools whose cluster is restored or recovered from data that is out of date."""
import shutil

import pytest

from harness import Cluster, check, wait_until
from tenure import Client
from tenure.sandbox import Config, IdentityError, MemoryBackend, Pool

TTL_MS = 1000
NEVER_MS = 600_000  # the cases run each pass themselves


def gateway(socket_path, backend, **settings):
    config = Config(**{"ttl_ms": TTL_MS, "reconcile_interval_ms": NEVER_MS, **settings})
    return Pool(backend, config, socket_path=socket_path)


def save(cluster):
    path = f"{cluster.folder}/saved"
    check(cluster.cli(cluster.nodes[0], "snapshot", "save", path)[0] == 0, "cannot save")
    return path


def restore(cluster, path, wait_ms):
    node = cluster.nodes[0]
    node.kill()
    shutil.rmtree(node.data)
    done = cluster.cli(node, "snapshot", "restore", path, "--data", node.data,
                       f"--wait-for-holders={wait_ms}ms")
    check(done[0] == 0, str(done))
    cluster.restart(node)


def copy_data(cluster):
    """Returns the directory of a survivor that lacks all later entries."""
    node, path = cluster.nodes[0], f"{cluster.folder}/survivor"
    node.kill()
    shutil.copytree(node.data, path)
    cluster.restart(node)
    return path


def recover(cluster, path, wait_ms):
    node = cluster.nodes[0]
    node.kill()
    shutil.rmtree(node.data)
    shutil.move(path, node.data)
    done = cluster.cli(node, "cluster", "recover", "--data", node.data, "--yes-i-know",
                       f"--wait-for-holders={wait_ms}ms")
    check(done[0] == 0, str(done))
    cluster.restart(node)


@pytest.mark.quick
@pytest.mark.slow
def case_restored_owner_yields_to_the_true_one():
    backend = MemoryBackend()
    with Cluster(1) as cluster:
        path = cluster.nodes[0].socket_path
        with gateway(path, backend, ttl_ms=20_000) as stale, gateway(path, backend) as true, \
                Client(path, namespace="sandboxes") as client:
            stale.acquire("alice", "1").release()
            saved = save(cluster)
            turn = true.acquire("alice", "1")
            wait_until(lambda: stale.reconcile() or not stale._pool._registry.entries, "it knows")
            restore(cluster, saved, TTL_MS)
            stale.reconcile()
            true.reconcile()
            check(client.owner(turn.id).owner == true.owner_id, "the stale owner keeps it")
            check(turn.holds(), "the turn is not protected")


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.parametrize("keep, go_back", [(save, restore), (copy_data, recover)],
                         ids=["restore", "recovery"])
def case_lost_entries_stop_no_sandbox_in_use(keep, go_back):
    """The owner comes back before the gateway whose turn the cluster has lost."""
    backend = MemoryBackend()
    with Cluster(1) as cluster:
        path = cluster.nodes[0].socket_path
        with gateway(path, backend, ttl_ms=20_000) as owner, \
                gateway(path, backend, ttl_ms=NEVER_MS) as user:
            owner.acquire("alice", "1").release()
            saved = keep(cluster)
            turn = user.acquire("alice", "1")
            owner.acquire("alice", "1").release()
            go_back(cluster, saved, 0)
            owner.acquire("alice", "1").release()
            owner.shutdown(stop=True, timeout_ms=500)
            check(user.locate(turn.instance).instance is not None, "it was stopped in a turn")


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.parametrize("name", [None, "production"])
def case_restored_copy_gets_no_sandbox_of_the_original(name):
    """The snapshot has the leases by which the original's pools know their sandboxes."""
    backend = MemoryBackend()
    with Cluster(1) as original, Cluster(1) as copy:
        path = original.nodes[0].socket_path
        with gateway(path, backend, fleet=name, ttl_ms=20_000) as pool, \
                Client(path, namespace="sandboxes") as client:
            pool.acquire("alice", "1")
            restore(original, save(original), 0)
            pool.reconcile()
            check(client.count(prefix="fleet/").count == 1, "the old mark has no record")
            restore(copy, save(original), 0)
            with gateway(copy.nodes[0].socket_path, backend) as stranger:
                with pytest.raises(IdentityError):
                    stranger.acquire("alice", "1")


@pytest.mark.quick
@pytest.mark.slow
def case_restore_leaves_a_pool_its_idle_sandboxes():
    """It may not stop them yet, which is no reason to give them up."""
    with Cluster(1) as cluster:
        path = cluster.nodes[0].socket_path
        with gateway(path, MemoryBackend(), ttl_ms=20_000) as pool, \
                Client(path, namespace="sandboxes") as client:
            turns = [pool.acquire("alice", "1")]
            restore(cluster, save(cluster), 0)
            pool.reconcile()
            turns.append(pool.acquire("alice"))  # for a single use
            for turn in turns:
                turn.release()
            pool.reap()
            check(all(client.owners([turn.id for turn in turns])), "a sandbox has no owner")
            pool.shutdown(stop=False)
