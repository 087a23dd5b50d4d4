"""A table that fits by the estimate in the manual of 0.14.0 is never refused.

That estimate allows 64 MiB, 700 bytes for each lease, 1,200 for each tombstone, and twice the
metadata. It is for keys of 40 bytes, and an owner of 70 bytes for each lock.
"""
import pytest

from api import ApiError
from harness import check
from memory_limits import MIB, limited_cluster
from memory_loads import HOUR_MS, META, call_all, expect, key_of, owner_of

BATCH = 500
RECORDS_MAX = 1_000_000  # the default of `leases_per_namespace_max` and of `tombstones_max`
# The parts of leases and of tombstones in a table, and the length of the leases' metadata.
TABLES = {
    "leases": (1, 0, 0),
    "tombstones": (0, 1, 0),
    "leases_and_tombstones": (1, 1, 0),
    "some_metadata": (1, 0, 256),
    "full_metadata": (1, 0, 1024),
    "metadata_and_tombstones": (1, 1, 1024),
}


def lock_all(api, numbers, meta, is_released):
    for start in range(0, len(numbers), BATCH):
        locks = [{"key": key_of(number), "owner": owner_of(number)}
                 for number in numbers[start:start + BATCH]]
        terms = {"ttl_ms": HOUR_MS, **({"meta": meta} if meta else {})}
        expect("GRANTED", call_all(api, [("take", {**lock, **terms}) for lock in locks]))
        if is_released:
            expect("RELEASED", call_all(api, [("release", lock) for lock in locks]))


@pytest.mark.own_core
@pytest.mark.timeout(600)
@pytest.mark.parametrize("table", TABLES)
@pytest.mark.parametrize("limit_mib", [128, pytest.param(400, marks=pytest.mark.long_only),
                                       pytest.param(2048, marks=pytest.mark.long_only)])
def case_memory_estimate(limit_mib, table):
    lease_part, tombstone_part, meta_len = TABLES[table]
    unit_len = lease_part * (700 + 2 * meta_len) + tombstone_part * 1200
    count = min((limit_mib - 64) * MIB // unit_len, RECORDS_MAX)
    with limited_cluster(limit_mib, count=1) as cluster, cluster.leader().api(65) as api:
        lock_all(api, range(count * tombstone_part), b"", is_released=True)
        try:
            lock_all(api, range(count, count + count * lease_part), META[:meta_len],
                     is_released=False)
        except ApiError as error:
            if error.names.get("status") != "LIMIT":
                raise
        status = api.status()
    figure = f"{status['leases_own']} of {count * lease_part} leases"
    check(status["leases_own"] == count * lease_part, f"refused at {figure}")
    return f"{figure}, {status['tombstones']} tombstones"
