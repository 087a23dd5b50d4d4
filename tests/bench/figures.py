"""The raw figures of all cases, as the page, its plots and the comparison ask for them."""
import math
import statistics

HIGHER_IS_BETTER = {"per_s"}


def number(value):
    """Three significant digits."""
    if value == 0:
        return "0"
    places = 2 - math.floor(math.log10(abs(value)))
    return f"{round(value, places):,.{max(places, 0) if isinstance(value, float) else 0}f}"


def spread(values, unit=""):
    """The median, and the range if there is one."""
    if not values:
        return ""
    low, high = number(min(values)), number(max(values))
    return f"{number(statistics.median(values))}{unit}" + (f" ({low}–{high})" * (low != high))


def table(head, rows):
    """Rows without any figure are left out."""
    lines = [head, ["---"] + ["---:"] * (len(head) - 1), *(row for row in rows if any(row[1:]))]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


class Figures:
    """What was not measured, or has failed, is an empty list."""

    def __init__(self, results):
        self.rows = {}
        for result in results.values():
            for row, systems in result["figures"].items():
                for system, rounds in systems.items():
                    self.rows.setdefault(row, {}).setdefault(system, []).extend(rounds)

    def rounds(self, row, system):
        return self.rows.get(row, {}).get(system, [])

    def values(self, row, system, name):
        return [each[name] for each in self.rounds(row, system) if each and name in each]

    def median(self, row, system, name):
        return statistics.median(self.values(row, system, name) or [math.nan])

    def ratios(self, row, ours, theirs, name):
        """How many times better ours is, round by round. A single figure stands for every round."""
        mine, other = self.rounds(row, ours), self.rounds(row, theirs)
        pairs = [(a[name], b[name]) for a, b in zip(mine * len(other) if len(mine) == 1 else mine,
                                                    other) if a and b and name in a and name in b]
        return [a / b if name in HIGHER_IS_BETTER else b / a for a, b in pairs if a and b]

    def largest(self, kind):
        """The largest N of the rows KIND/N, or 0."""
        return max((int(row.split("/")[1]) for row in self.rows if row.startswith(f"{kind}/")),
                   default=0)
