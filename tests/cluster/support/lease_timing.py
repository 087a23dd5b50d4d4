"""When an expired lease is granted again, and how far the cluster clock lags."""
import time

from harness import check

# A debug or sanitizer build on a busy machine answers late; what may never be is "early".
LATE_MS = 150.0
OUTAGE_MS = 1500.0  # without a leader that commits, election and restart of the killed one included


def claim_until_granted(api, key):
    """(when the granted claim was asked, when it was answered)."""
    end_s = time.monotonic() + 10
    while time.monotonic() < end_s:
        asked_s = time.monotonic()
        outcome = api.claim(key, owner="b", ttl_ms=10000)
        if outcome["outcome"] == "GRANTED":
            return asked_s, time.monotonic()
        check(outcome["outcome"] == "HELD", f"claim: {outcome}")
        check(outcome["holder"]["owner"] == "a", f"claim: {outcome}")
        time.sleep(0.005)
    check(False, f"{key} never ended")
    return 0.0, 0.0


class ClockLag:
    """How far the cluster's clock may be behind the wall: it stands while nothing commits (P4)."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.began = cluster.leader().status()

    def most_ms(self):
        """Since this was made, by the leader's own account, and for each election in between."""
        now = self.cluster.leader().status()
        elections = now["term"] - self.began["term"]
        lost_ms = now["clock_lost_ms"] - (0 if elections else self.began["clock_lost_ms"])
        return LATE_MS + lost_ms + elections * (250 + OUTAGE_MS)
