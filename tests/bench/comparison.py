"""The table of this tree beside a release, from the rounds in which the two took turns."""
from failover import FAULTS
from figures import spread, table
from sick_node import SCENARIOS
from sidecars import START_S
from trial import REDIS, RELEASE, TENURE

PYTHON = {"8 threads": "threads", "32 threads": "threads/32", "locks": "python/lock",
          "asyncio": "asyncio"}


def quotients(above, below):
    """Round by round; None stands for a round without a figure."""
    return [a / b if a is not None and b else None for a, b in zip(above, below)]


def rows(figures, build):
    """{label: that build's figure in each round}."""
    def each(row, name, system=build):
        return [one and one[name] for one in figures.rounds(row, system)]

    leases, port = figures.largest("wait"), f"{build} port"
    return {
        "Idle sidecars and three voters, cores": each("sidecars", "cores"),
        "Takes at the voters beside them, % of the rate without": each("sidecars",
                                                                       "beside_percent"),
        "Takes spread over all members, %": each("sidecars", "spread_percent"),
        "Sidecars start at once: elections": each("sidecars", "elections"),
        "The same: longest time without a grant, ms": each("sidecars", "gap_ms"),
        f"The same: until all are ready, s (followed for {START_S})": each("sidecars", "ready_s"),
        "The same: sidecars not seen ready by then": each("sidecars", "late"),
        "Reads at the leader, one connection, per s": each("owner/1", "per_s"),
        "Reads at a follower, one connection, per s": each("owner/1", "per_s", f"{build} follower"),
        "The same, over the rate at the leader": quotients(
            each("owner/1", "per_s", f"{build} follower"), each("owner/1", "per_s")),
        "Reads, 64 connections, per s": each("owner/64", "per_s"),
        "The same, over Redis GET": quotients(each("owner/64", "per_s"),
                                              each("owner/64", "per_s", REDIS)),
        "Takes, 64 connections, per s": each("take/64", "per_s"),
        "The same, over one Redis": quotients(each("take/64", "per_s"),
                                              each("take/64", "per_s", REDIS)),
        "The same: the nodes' processor time per take, µs": each("take/64", "cpu_us"),
        **{f"Calls at `{row}`, per s": each(row, "per_s")
           for row in ("socket/1", "socket/64", "redis/1", "redis/64")},
        "Takes through the network port, per s": each("port/64", "per_s", port),
        "Takes at the socket in the same rounds, per s": each("port/64", "per_s"),
        "The port over the socket": quotients(each("port/64", "per_s", port),
                                              each("port/64", "per_s")),
        "The nodes' processor time per take at the port, µs": each("port/64", "cpu_us", port),
        "Python, processor time per blocking take, µs": each("python/take", "client_us"),
        **{f"Python, `{row}`, per s": each(row, "per_s") for row in ("locks/1", "locks/8")},
        **{f"Python, {label}, per s": each(row, "per_s") for label, row in PYTHON.items()},
        **{f"Python, {label}, over redis-py": quotients(each(row, "per_s"),
                                                        each(row, "per_s", REDIS))
           for label, row in PYTHON.items()},
        "Takes through an embedded node, per s": each("embedded/64", "per_s"),
        "A keeper's claims and renewals, per s of its time": each("keeper/50000", "per_s"),
        "Go, takes per s": each("go/take", "per_s"),
        "Go, locks per s": each("go/lock", "per_s"),
        "Go, the client's processor time per lock, µs": each("go/lock", "client_us"),
        "Handovers of one lock, per s": each("handover/64", "per_s"),
        "The same: the nodes' processor time per handover, µs": each("handover/64", "cpu_us"),
        **{f"Failover, {fault}, ms": each(fault, "outage_ms") for fault in FAULTS},
        "Longest time without a grant, leader's disk paused, ms": each("paused disk", "gap_ms"),
        **{f"Longest time without a grant, `{row}`, ms": each(row, "gap_ms") for row in SCENARIOS},
        "Longest time without a grant, rolling restart, ms": each("restarts", "gap_ms"),
        f"Longest wait over snapshots, {leases:,} leases, ms": each(f"wait/{leases}", "wait_ms"),
        f"Memory at rest, {leases:,} leases, MB": each(f"memory/{leases}", "rss_mb"),
        f"Peak memory, {leases:,} leases, MB": each(f"memory/{leases}", "peak_mb"),
        "Memory of an idle voter, MB": each("idle", "rss_mb"),
    }


def write(figures, release):
    def cell(rounds):
        return spread([value for value in rounds if value is not None])

    old, new = rows(figures, RELEASE), rows(figures, TENURE)
    return table(["Median (range)", release, "This tree", "This tree over it"], (
        [label, cell(old[label]), cell(new[label]), cell(quotients(new[label], old[label]))]
        for label in new))
