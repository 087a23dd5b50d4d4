"""Wall clocks that tests set: each node has its own, and so may the host of a client.

Only what people call the time is another one (see wall_clock.c); the clocks that count are the
machine's.
"""
import os
import struct


class WallClock:
    """The wall clock of whatever runs with its `environment`; right until it is set."""

    def __init__(self, cluster, name):
        self.path = os.path.join(cluster.folder, f"wall-{name}")
        self.shift_s = 0
        self.set(0)
        self.environment = {
            **os.environ,
            "LD_PRELOAD": cluster.preload("wall_clock.so"),
            "ASAN_OPTIONS": f"{os.environ.get('ASAN_OPTIONS', '')}:verify_asan_link_order=0",
            "WALL_SHIFT": self.path,
        }

    def set(self, shift_s):
        """So many seconds beside the machine's; in one step, as readers come at any time."""
        self.shift_s = shift_s
        with open(f"{self.path}.new", "wb") as file:
            file.write(struct.pack("=q", shift_s))
        os.rename(f"{self.path}.new", self.path)


def give_clocks(cluster):
    """A wall clock for each node of a cluster that is not started yet; in their order."""
    clocks = []
    for node in cluster.nodes:
        clocks.append(WallClock(cluster, node.number))
        node.environment = clocks[-1].environment
    return clocks
