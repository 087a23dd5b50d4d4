"""Holders of the Python client, which must keep their leases beside some trouble."""
import contextlib
from collections.abc import Callable, Iterator, Sequence

import tenure
from harness import check

TTL_MS = 10_000
TROUBLE_S = 15  # no lease outlasts this without a renewal


@contextlib.contextmanager
def holding(addresses: Sequence[str], name: str = "held") -> Iterator[Callable[[], None]]:
    """Holds a lock at each address. Yields a function that fails if one is lost."""
    def check_holders() -> None:
        lost = sum(not lease.holds() for lease in leases)
        check(lost == 0, f"{lost} of {len(leases)} holders lost")

    with contextlib.ExitStack() as stack:
        locks = [stack.enter_context(tenure.Client(address)).lock(f"{name}-{number}", ttl_ms=TTL_MS)
                 for number, address in enumerate(addresses)]
        leases = [lock.acquire() for lock in locks]
        yield check_holders
