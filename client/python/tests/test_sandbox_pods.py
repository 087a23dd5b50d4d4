"""What becomes of Pods and Services at DeerFlow's provisioner. The one here answers as DeerFlow 2.2
or as its successor does; tests/pool runs the real ones."""

import asyncio
import contextlib
import dataclasses
import uuid

import pytest
from sandbox_bed import PAIR, async_face, warm
from test_sandbox_negotiation import Provisioner

from tenure import InvalidError
from tenure.sandbox import (
    AsyncPool, BackendError, DeerFlowBackend, EndReason, NotReadyError, Spec,
)

NO_ROUTE = 404, {"detail": "Not Found"}


@dataclasses.dataclass
class Pod:
    uid: str
    environment: dict
    is_crash_looping: bool
    requests_left: int = None  # until it is gone, if it terminates


class Cluster(Provisioner):
    """Has room for one sandbox. `service` is the UID to which its Service is bound, "" for an
    unbound Service, or None. While `late` is a list, deletions go into it and get no answer."""

    def __init__(self, is_new):
        super().__init__({})
        self.is_new, self.crashes = is_new, False
        self.name = self.pod = self.service = self.late = None

    def backend(self):
        return DeerFlowBackend(self.url, ready_path=None)

    def answer(self, method, path, body):
        if self.pod and self.pod.requests_left is not None:
            self.pod.requests_left -= 1
            self.pod = self.pod if self.pod.requests_left else None
        if method == "DELETE" and self.late is not None:
            self.late.append(path)
            return 504, {}
        if method == "DELETE":
            return self.delete(path.partition("/recovery?pod_uid=")[2])
        return self.create(body) if method == "POST" else self.read(path)

    def read(self, path):
        if path == "/api/capabilities":
            return 200, {}
        if path == "/openapi.json":
            fields = {"properties": {"environment": {}} if self.is_new else {}}
            return 200, {"components": {"schemas": {"CreateSandboxRequest": fields}}}
        if path.endswith("/presence"):
            return 200, {"exists": bool(self.pod), "container_id": self.pod and self.pod.uid}
        found = [self.describe()] if self.pod and self.service is not None else []
        if path == "/api/sandboxes":
            return 200, {"sandboxes": found}
        if not found and self.service is not None and not self.is_new:
            return 500, "Internal Server Error"
        return (200, *found) if found else (404, {"detail": path})

    def describe(self):
        pod = self.pod
        answer = {"sandbox_id": self.name, "sandbox_url": "u:1", "container_id": pod.uid,
                  "status": "Terminating" if pod.requests_left else "Running"}
        if self.is_new:
            answer["service_pod_uid"] = pod.uid if self.service == pod.uid else None
            answer["sandbox_crash_looping"] = pod.is_crash_looping
        return answer

    def create(self, body):
        self.name, uid = body["sandbox_id"], ""
        if "a.b" in body.get("environment", ()):
            return 422, {"detail": [{"msg": "bad key", "input": body["environment"]}]}
        if self.pod is None:
            uid = str(uuid.uuid4())
            self.pod = Pod(uid, body.get("environment") if self.is_new else None, self.crashes)
        self.service = uid if self.service is None else self.service
        if self.pod.requests_left and self.is_new:
            return 409, {"detail": "it terminates"}
        return 200, self.describe()

    def delete(self, uid):
        if uid and not self.is_new:
            return NO_ROUTE
        if uid and self.pod and self.pod.uid != uid:
            return 409, {"detail": "another Pod"}
        if uid in ("", self.service):
            self.service = None
        if self.pod and self.pod.requests_left is None:
            self.pod.requests_left = 6
        return 200, {"ok": True}


def on_clusters(*versions):
    """Makes a test of `async def test(bed, cluster)`."""
    def decorate(test):
        @pytest.mark.parametrize("version", versions)
        def run(version):
            with Cluster(is_new=version == "new") as cluster:
                async_face(lambda bed: test(bed, cluster))(AsyncPool, asyncio.new_event_loop)
        return run
    return decorate


on_both, on_new = on_clusters("2.2", "new"), on_clusters("new")


async def tidy(*pools):
    for pool in pools:
        await pool.reconcile()
        await pool.reap()


@on_both
async def test_a_turn_that_follows_a_stop_waits_for_the_old_pod(bed, cluster):
    pool = bed.pool(cluster.backend())
    await warm(pool)
    old = cluster.pod
    assert await pool.destroy(*PAIR) and cluster.pod is old
    assert (await warm(pool)).instance.fence == cluster.pod.uid != old.uid
    assert cluster.service == cluster.pod.uid


@on_both
async def test_an_evicted_pod_leaves_no_service(bed, cluster):
    pool = bed.pool(cluster.backend())
    await warm(pool)
    cluster.pod = None
    await tidy(pool)
    assert cluster.service is None and pool.end_counts[EndReason.VANISHED] == 1


@on_both
async def test_a_pod_that_terminates_is_replaced_without_the_ready_timeout(bed, cluster):
    pool = bed.pool(cluster.backend())
    old = await warm(pool)
    cluster.pod.requests_left = 9
    assert (await warm(pool)).instance.fence != old.instance.fence
    assert pool.end_counts[EndReason.DIED] == 1


@on_both
async def test_a_service_that_an_earlier_pod_has_left_goes_with_the_next_pod(bed, cluster):
    cluster.service = "of a Pod that no pool has seen"
    pool = bed.pool(cluster.backend())
    await warm(pool)
    cluster.pod = None
    await tidy(pool)
    assert cluster.service is None


@on_both
async def test_a_stop_of_an_old_instance_spares_the_new_pod(bed, cluster):
    pool = bed.pool(cluster.backend())
    old = await warm(pool)
    await pool.destroy(*PAIR)
    await pool.acquire(*PAIR)
    with pytest.raises(BackendError, match="has been replaced"):
        await cluster.backend().stop(old.instance)
    assert cluster.pod.requests_left is None


@on_both
async def test_a_pool_stops_the_pod_that_another_has_put_in_place_of_its_own(bed, cluster):
    first, second = bed.pool(cluster.backend()), bed.pool(cluster.backend())
    await warm(first)
    await second.destroy(*PAIR)
    await warm(second)
    await second.shutdown(stop=False)
    assert await first.destroy(*PAIR) and cluster.pod.requests_left


@on_both
async def test_the_records_have_the_names_that_earlier_pools_have_stored(bed, cluster):
    """Else a sandbox that was ready is replaced, and one that is being stopped is handed out."""
    pool = bed.pool(cluster.backend())
    turn = await warm(pool)
    assert turn.instance.incarnation == "no-incarnation"


@on_both
async def test_a_pod_whose_service_is_gone_stays(bed, cluster):
    pool = bed.pool(cluster.backend())
    turn = await warm(pool)
    cluster.service = None
    await tidy(pool)
    assert cluster.pod.requests_left is None
    assert await pool._client.owner(f"ready/{turn.id}/no-incarnation")


@on_new
async def test_an_unbound_service_goes_although_an_earlier_one_was_bound(bed, cluster):
    backend, other = cluster.backend(), bed.pool(cluster.backend())
    await warm(other)
    await backend.list()
    await other.destroy(*PAIR)
    await warm(other)
    cluster.service = ""
    (listed,) = await backend.list()
    cluster.pod = None
    assert await backend.remove_remains(listed) and cluster.service is None


@on_new
async def test_the_service_of_a_later_pod_is_not_deleted_by_name(bed, cluster):
    backend, other = cluster.backend(), bed.pool(cluster.backend())
    old = await warm(other)
    await other.destroy(*PAIR)
    await warm(other)
    await backend.list()
    cluster.pod, cluster.late = None, []
    with pytest.raises(BackendError):
        await backend.remove_remains(old.instance)
    assert cluster.late[0].endswith(f"pod_uid={cluster.service}")
    cluster.late = None


@on_new
async def test_a_late_deletion_spares_the_new_pod_also_after_an_eviction(bed, cluster):
    pool = bed.pool(cluster.backend())
    await warm(pool)
    cluster.pod = None
    await warm(pool)
    late = cluster.late = []
    with contextlib.suppress(BackendError):
        await pool.destroy(*PAIR)
    cluster.late = None
    await pool.acquire(*PAIR)
    assert {cluster.answer("DELETE", path, {})[0] for path in late} == {409}
    assert cluster.pod.requests_left is None and cluster.service == cluster.pod.uid


@on_new
async def test_the_deletion_of_a_bound_pod_is_never_by_name(bed, cluster):
    def delete(uid):
        uids.append(uid)
        return Cluster.delete(cluster, uid)

    pool, uids, cluster.delete = bed.pool(cluster.backend()), [], delete
    for _ in range(2):
        await warm(pool)
        cluster.pod = None
    await tidy(pool)
    assert cluster.service is None and len(uids) == 2 and all(uids)


@on_new
async def test_variables_are_passed_and_no_error_shows_their_values(bed, cluster):
    env = {"TOKEN": "secret"}
    pool = bed.pool(cluster.backend(), spec=lambda *_: Spec(env=env))
    await warm(pool)
    assert cluster.pod.environment == env
    await pool.destroy(*PAIR)
    env["a.b"] = "1"
    with pytest.raises(BackendError, match="bad key") as raised:
        await pool.acquire(*PAIR)
    assert "secret" not in str(raised.value)


@on_new
async def test_variables_are_refused_where_they_would_be_ignored(bed, cluster):
    pool = bed.pool(cluster.backend(), spec=lambda *_: Spec(env={"TOKEN": "secret"}))
    await pool.reconcile()
    cluster.is_new = False  # a rollback that the pool has not noticed
    for error in (BackendError, InvalidError):
        with pytest.raises(error, match="no field environment"):
            await pool.acquire(*PAIR)
    assert cluster.pod is None


@on_new
async def test_a_crash_loop_fails_the_acquire_at_once(bed, cluster):
    pool, cluster.crashes = bed.pool(cluster.backend()), True
    with pytest.raises(NotReadyError, match="crash loop"):
        await asyncio.wait_for(pool.acquire(*PAIR), 20)
    assert cluster.service is None


@on_new
async def test_a_warm_pod_in_a_crash_loop_is_replaced(bed, cluster):
    pool = bed.pool(cluster.backend())
    await warm(pool)
    cluster.pod.is_crash_looping = True
    await warm(pool)
    assert not cluster.pod.is_crash_looping and pool.end_counts[EndReason.NOT_READY] == 1


@on_new
async def test_a_turn_outlasts_a_crash_loop(bed, cluster):
    """Kubernetes reports one from a container's second restart on, and starts it again."""
    pool = bed.pool(cluster.backend())
    turn = await pool.acquire(*PAIR)
    cluster.pod.is_crash_looping = True
    await tidy(pool)
    with pytest.raises(NotReadyError, match="crash loop"):
        await pool.acquire(*PAIR)
    assert turn.holds() and cluster.pod.requests_left is None
