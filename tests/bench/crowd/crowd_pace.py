"""The locks of C and Go in turns at one node: how fast callers take one key again and again."""
import statistics
import time

from crowd_cell import Crowd
from crowd_lines import LineSite
from crowd_sites import start_driver
from harness import check
from node_process import cpu_s

CALLERS = (1, 64)
HOLDS = 384  # of all callers in one round
ROUNDS = 21
COLUMNS = ("c_over_go", "c_holds_per_s", "go_holds_per_s", "c_client_us", "go_client_us",
           "c_node_us", "go_node_us")
RATIO_MIN = 0.95  # Both wait mostly for the node, so equal clients differ by this much.


def play_round(site: LineSite, crowd: Crowd, callers: int) -> tuple[float, ...]:
    """Returns the holds a second, and the client's and the node's processor time for each."""
    pids = crowd.process.popen.pid, site.node_pid
    crowd.busy.update(range(callers))
    began_s, used_s = time.monotonic(), [cpu_s(pid) for pid in pids]
    crowd.order(f"call {caller} key {HOLDS // callers}" for caller in range(callers))
    crowd.require(lambda: not crowd.busy, "the callers end")
    check(not crowd.errors, "a call has failed")
    return (HOLDS / (time.monotonic() - began_s),
            *((cpu_s(pid) - before_s) * 1e6 / HOLDS for pid, before_s in zip(pids, used_s)))


def compare(site: LineSite, c: Crowd, go: Crowd, callers: int) -> dict[str, float]:
    """Takes the median of each figure, and of the ratio of each round's two rates."""
    rounds: dict[Crowd, list[tuple[float, ...]]] = {c: [], go: []}
    for crowd in rounds:
        play_round(site, crowd, callers)  # opens the connections
    for number in range(ROUNDS):
        for crowd in (c, go) if number % 2 else (go, c):
            rounds[crowd].append(play_round(site, crowd, callers))
    ratio = statistics.median(ours[0] / theirs[0] for ours, theirs in zip(rounds[c], rounds[go]))
    medians = [round(statistics.median(figures[idx] for figures in rounds[crowd]))
               for idx in range(3) for crowd in (c, go)]
    return dict(zip(COLUMNS, [ratio, *medians]))


def play(door: str) -> dict[int, dict[str, float]]:
    """The figures for each number of callers."""
    with LineSite() as site:
        site.open("c", door)
        go = Crowd(start_driver(site, "go", site.address, []))
        return {callers: compare(site, site.crowd, go, callers) for callers in CALLERS}
