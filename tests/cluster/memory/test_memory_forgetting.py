"""Near its budget a node forgets tombstones early, so that a right program is never refused."""
import pytest

from api import Api
from harness import Cluster, check
from memory_limits import limited_cluster
from memory_loads import HOUR_MS, Locker, Program, call, expect, scene_of

LOCKS_MIN = 250_000  # Their tombstones alone, or their departures, exceed the budget.
RETENTION_MS = 600_000
GRACES_MS = (500, 5_000, 30_000, RETENTION_MS)


class Adopter(Program):
    """Releases a key in each step, and tries to adopt all that it has released."""

    pause_s = 0.5

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self.released_ms = {grace_ms: {} for grace_ms in GRACES_MS}  # by key
        self.adoption_count = 0
        self.has_met_forgotten_key = False

    def step(self, api: Api) -> None:
        grace_ms = GRACES_MS[self.step_count % len(GRACES_MS)]
        lock = {"ns": "sandboxes", "key": f"box-{self.step_count}", "owner": "first"}
        expect("GRANTED", [call(api, "take", ttl_ms=HOUR_MS, **lock)])
        result = call(api, "release", **lock)
        expect("RELEASED", [result])
        self.released_ms[grace_ms][lock["key"]] = result["clock_ms"]
        for grace_ms, released_ms in self.released_ms.items():
            if released_ms:
                self.adopt(api, grace_ms, released_ms)

    def adopt(self, api: Api, grace_ms: int, released_ms: dict[str, int]) -> None:
        keys = list(released_ms)
        result = call(api, "claim", ns="sandboxes", keys=keys, owner="second", ttl_ms=HOUR_MS,
                      adopt=True, grace_ms=grace_ms)
        for key, outcome in zip(keys, result["outcomes"]):
            check(outcome["outcome"] in ("GRANTED", "GRACE"), f"{key}: {outcome}")
            end_ms = outcome.get("clock_ms", result["clock_ms"]) + outcome.get("grace_ms_left", 0)
            delay_ms = end_ms - (released_ms[key] + grace_ms)
            check(delay_ms >= 0, f"the grace of {key} ends {-delay_ms} ms early: {outcome}")
            if outcome["outcome"] == "GRANTED":
                self.adoption_count += 1
                del released_ms[key]
            elif delay_ms > 1000:
                self.has_met_forgotten_key = True


@pytest.mark.own_core
@pytest.mark.rounds(10, long=600)
@pytest.mark.timeout(900)
@pytest.mark.parametrize("owner_count", [0, 4, 500],
                         ids=["owner_for_each_lock", "few_owners", "many_owners"])
def case_memory_right_program(owner_count, seconds):
    """No call fails under 128 MiB, and no key is adopted before its grace is over."""
    with limited_cluster(128) as cluster:
        locker, adopter = Locker(cluster, owner_count), Adopter(cluster)

        def check_all():
            cluster.check_limits()
            for program in (locker, adopter):
                errors = program.refusals + program.errors
                check(not errors, f"a call failed after {locker.count_locks()} locks: {errors}")

        with scene_of(check_all) as scene:
            scene.start(locker, adopter)
            scene.wait_for_time(seconds)
            scene.wait(lambda: locker.count_locks() >= LOCKS_MIN, "enough locks", 600)
            scene.wait(lambda: adopter.has_met_forgotten_key, "a tombstone is forgotten early")
            scene.wait(lambda: adopter.adoption_count, "an adoption")
        check_all()
        cluster.digests()
        return (f"{locker.count_locks()} locks, {adopter.adoption_count} adoptions, "
                f"{cluster.leader().status()['tombstones']} tombstones left")
