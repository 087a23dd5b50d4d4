"""A program that never releases its leases, for nodes with a small memory budget."""
import uuid

from harness import Endpoint, check

SMALL = ("--memory", "16MiB")  # a budget of 8 MiB
LEAK = "leak-" + "n" * 59  # as long as a namespace can be
HOUR_MS = 3_600_000


def leak_to(node: Endpoint, percent: int, ns: str = LEAK) -> None:
    """Claims keys until the node shows that share of its budget, in steps of under 1 % of 8 MiB."""
    with node.api(30) as api:
        while api.status()["memory_held_percent"] < percent:
            keys = [uuid.uuid4().hex * 7 for _ in range(100)]
            outcomes = api.many("claim", keys, ns=ns, owner="leak", ttl_ms=HOUR_MS)
            check(all("token" in outcome for outcome in outcomes), outcomes[-1])


def leak_until_refused(node: Endpoint, ns: str = LEAK) -> None:
    """Claims ever fewer keys at once, until a single short one is refused."""
    leak_to(node, 85, ns)
    with node.api(30) as api:
        for count in 500, 50, 5, 1:
            for _ in range(100):
                keys = [uuid.uuid4().hex for _ in range(count)]
                reply = api.call("claim", keys=keys, ns=ns, owner="leak", ttl_ms=HOUR_MS)
                if reply.error:
                    break
    check(reply.error and reply.error.names["status"] == "LIMIT", f"not refused: {reply.error}")
