"""What happened in a run, and the three figures that follow from it. Times are `time.time()`.

No figure comes from the pool's own books: the engine says when a sandbox began and ended, and a
watch on the cluster says when its key had no lease.
"""
import collections
import dataclasses
import math
import time

from tenure import ChangeKind


@dataclasses.dataclass
class Turn:
    """`held_until`: the last moment of the turn at which its own lease is known to have lasted."""

    gateway: int
    incarnation: str
    began: float
    held_until: float
    version: int


class History:
    def __init__(self, load):
        self.load = load
        self.turns = []
        self.finished = 0
        self.lapsed = 0  # turns that outlived their own lease, in a pause or a partition
        self.failures = collections.Counter()  # of acquires, by the error's class
        self.faults = collections.Counter()
        self.created = {}  # incarnation: (key, time)
        self.stopped = {}  # incarnation: time
        self.leaked = []
        self.unowned_since = {}  # key: time
        self.gaps = collections.defaultdict(list)  # key: [(from, to)]

    def on_change(self, change):
        """A lease that expired has had no live owner since its last renewal, one TTL before."""
        now = time.time()
        if change.is_end:
            silent_s = self.load.ttl_s if change.kind is ChangeKind.EXPIRED else 0
            self.unowned_since.setdefault(change.key, now - silent_s)
        elif change.key in self.unowned_since:
            self.gaps[change.key].append((self.unowned_since.pop(change.key), now))

    def running(self):
        return [key for name, (key, _) in self.created.items() if name not in self.stopped]

    def has_orphans(self):
        return any(key in self.unowned_since for key in self.running())

    def stopped_in_turn(self):
        """A sandbox that was handed out after its stop counts, too."""
        return [turn for turn in self.turns
                if self.stopped.get(turn.incarnation, math.inf) <= turn.held_until]

    def overlapping(self):
        """How many turns began while another gateway had a turn on the same sandbox."""
        ends, count = collections.defaultdict(dict), 0
        for turn in sorted(self.turns, key=lambda turn: turn.began):
            mine = ends[turn.incarnation]
            count += any(end > turn.began for other, end in mine.items() if other != turn.gateway)
            mine[turn.gateway] = max(mine.get(turn.gateway, 0), turn.held_until)
        return count

    def versions(self):
        return dict(collections.Counter(turn.version for turn in self.turns))

    def shared_by_versions(self):
        pairs = {(turn.incarnation, turn.version) for turn in self.turns}
        return len(pairs) - len({turn.incarnation for turn in self.turns})

    def longest_unowned(self):
        """(seconds, key)"""
        longest, now = (0.0, None), time.time()
        for incarnation, (key, created) in self.created.items():
            stopped = self.stopped.get(incarnation, now)
            for start, end in [*self.gaps[key], (self.unowned_since.get(key, now), now)]:
                if (length := min(end, stopped) - max(start, created)) > longest[0]:
                    longest = (length, key)
        return longest

    def report(self):
        return "\n".join(f"    {line}" for line in (
            f"{self.finished} turns, {len(self.created)} sandboxes, "
            f"failed acquires: {dict(self.failures) or 0}",
            f"faults: {dict(sorted(self.faults.items()))}",
            f"turns that overlapped one on the other gateway: {self.overlapping()}; "
            f"that outlived their own lease: {self.lapsed}",
            f"turns by version: {self.versions()}; "
            f"sandboxes handed out in both: {self.shared_by_versions()}",
            "stopped during a turn on any live gateway: "
            f"{len({turn.incarnation for turn in self.stopped_in_turn()})}",
            f"leaked: {len(self.leaked)}",
            f"longest time without an owner: {self.longest_unowned()[0]:.2f} s "
            f"(TTL + grace + {self.load.intervals} x reconcile interval: "
            f"{self.load.bound_s:.2f} s)"))
