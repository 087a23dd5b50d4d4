"""The plots of the page: SVG without a background, in colours that read on light and on dark."""
import re

from matplotlib import rcParams
from matplotlib.figure import Figure
from matplotlib.ticker import EngFormatter, MaxNLocator

from trial import ETCD, REDIS, REPLICATED, TENURE

INK = "#7d8590"
COLOURS = {TENURE: "#2f81f7", ETCD: "#2a9d6f", REPLICATED: "#e0663c", REDIS: "#d9a441"}
rcParams.update({
    "font.size": 10, "svg.hashsalt": "tenure", "svg.fonttype": "none",
    "font.sans-serif": ["DejaVu Sans", "Verdana", "Arial"], "axes.titlesize": 10,
    "axes.titlelocation": "left", "axes.titleweight": "bold",
    "axes.spines.top": False, "axes.spines.right": False,
    **dict.fromkeys(("text.color", "axes.edgecolor", "axes.labelcolor", "xtick.color",
                     "ytick.color"), INK)})


def save(figure, path):
    figure.savefig(path, transparent=True, metadata={"Date": None, "Creator": None})
    with open(path, encoding="utf-8") as file:
        lines = [line.rstrip() + "\n" for line in file]
    with open(path, "w", encoding="utf-8") as file:
        file.writelines(lines)


def interval(cell):
    """(median, low, high) of a cell such as "10", "10 ±5%" or "10 (8–40)"."""
    median, *rest = map(float, re.findall(r"[\d.]+", cell.replace(",", "")))
    if len(rest) == 2:
        return median, *rest
    half = sum(rest) / 100
    return median, median * (1 - half), median * (1 + half)


def bars(path, panels, names):
    """Draws {title: {system: cell of the page}}: medians, with a line for the spread."""
    figure = Figure(figsize=(9, 1.9), layout="constrained")
    for axes, (title, measured) in zip(figure.subplots(1, len(panels)), panels.items()):
        for place, (system, cell) in enumerate(measured.items()):
            median, low, high = interval(cell)
            axes.barh(place, median, 0.65, color=COLOURS[system])
            axes.hlines(place, low, high, color=INK)
        axes.set(title=title, xlim=(0, None), ylim=(len(names) - 0.5, -0.5))
        axes.set_yticks(range(len(measured)), [names[system] for system in measured])
        axes.tick_params(axis="y", length=0)
        axes.xaxis.set_major_locator(MaxNLocator(4))
        axes.xaxis.set_major_formatter(EngFormatter(sep=""))
    save(figure, path)
