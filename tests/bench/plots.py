"""The plots of the page: SVG without a background, in colours that read on light and on dark."""
import statistics

from matplotlib import rcParams
from matplotlib.figure import Figure
from matplotlib.ticker import EngFormatter, NullLocator, StrMethodFormatter

from figures import number
from trial import ETCD, REDIS, TENURE

INK = "#7d8590"
COLOURS = {TENURE: "#2f81f7", ETCD: "#2a9d6f", REDIS: "#e0663c"}
rcParams.update({
    "font.size": 10, "svg.hashsalt": "tenure", "svg.fonttype": "none", "legend.frameon": False,
    "font.sans-serif": ["DejaVu Sans", "Verdana", "Arial"], "axes.titlesize": 10,
    "axes.titlelocation": "left", "axes.titleweight": "bold",
    "axes.spines.top": False, "axes.spines.right": False,
    **dict.fromkeys(("text.color", "axes.edgecolor", "axes.labelcolor", "xtick.color",
                     "ytick.color"), INK)})


def panels(count, height):
    figure = Figure(figsize=(9, height), layout="constrained")
    return figure, figure.subplots(1, count)


def save(figure, path):
    figure.savefig(path, transparent=True, metadata={"Date": None, "Creator": None})
    with open(path, encoding="utf-8") as file:
        lines = [line.rstrip() + "\n" for line in file]
    with open(path, "w", encoding="utf-8") as file:
        file.writelines(lines)


def bars(figures, path, cells):
    """A panel for each (title, row, name): medians, with a line from the lowest to the highest."""
    figure, all_axes = panels(len(cells), 1.6)
    for axes, (title, row, name) in zip(all_axes, cells):
        measured = {system: figures.values(row, system, name) for system in COLOURS}
        longest = max(max(values, default=1e-9) for values in measured.values())
        for place, (system, values) in enumerate(measured.items()):
            if values:
                axes.barh(place, statistics.median(values), 0.65, color=COLOURS[system])
                axes.hlines(place, min(values), max(values), color=INK)
            axes.text(max(values, default=0) + longest * 0.03, place,
                      number(statistics.median(values)) if values else "n/a", va="center")
        axes.set(title=title, xlim=(0, longest * 1.4), ylim=(2.5, -0.5), xticks=[])
        axes.set_yticks(range(3), list(measured))
        axes.tick_params(length=0)
        axes.spines["bottom"].set_visible(False)
    save(figure, path)


def lines(figures, path, cells):
    """A panel for each (title, kind, name): medians over N of the rows KIND/N, with their range."""
    figure, all_axes = panels(len(cells), 2.8)
    for axes, (title, kind, name, label) in zip(all_axes, cells):
        for system, colour in COLOURS.items():
            points = {size: values for size in figures.sizes(kind)
                      if (values := figures.values(f"{kind}/{size}", system, name))}
            if len(points) > 1:
                axes.plot(list(points), list(map(statistics.median, points.values())), "o-",
                          color=colour, markersize=4, label=system)
                axes.fill_between(list(points), list(map(min, points.values())),
                                  list(map(max, points.values())), color=colour, alpha=0.2, lw=0)
        axes.set(title=title, xlabel=label, xscale="log", ylim=(0, None))
        axes.set_xticks(figures.sizes(kind))
        axes.xaxis.set_minor_locator(NullLocator())
        axes.xaxis.set_major_formatter(EngFormatter(sep=""))
        axes.yaxis.set_major_formatter(StrMethodFormatter("{x:,.0f}"))
        if len(axes.lines) > 1:
            figure.legend(handles=list(axes.lines), loc="lower center", ncol=3)
    figure.get_layout_engine().set(rect=(0, 0.1, 1, 0.9))
    save(figure, path)
