// Rates and latency, from the differences between the node's counters since the page was opened.
import { $, clockTime, duration, exact, html, plural, rounded, setChildren, setText, svg }
  from "./common.js";

const SAMPLE_MS = 900; // at least; every second poll
const GAP_MS = 5000; // a longer silence breaks the curves
const SPAN_MS_MAX = 300000;
const LATENCY_SAMPLES = 5; // a quantile of one second's calls would mostly be noise
const PAD = 20; // pixels above the highest value

// In the node's histogram of `metric`, the time in ms below which `share` of what was added
// between two overviews lies; linear within a bucket, as Prometheus has it. null: nothing was.
function quantile(before, now, metric, share) {
  const [old, buckets] = [before.metrics[metric], now.metrics[metric]];
  const counts = buckets
    .map(({ count }, index) => Number(BigInt(count) - BigInt(old[index].count)));
  let rank = share * counts.reduce((sum, count) => sum + count, 0);
  let lower = 0;
  for (const [index, count] of counts.entries()) {
    const upper = buckets[index].upto_ns === null ? lower : buckets[index].upto_ns / 1e6;
    if (count > 0 && rank <= count) {
      return lower + (upper - lower) * rank / count;
    }
    [rank, lower] = [rank - count, upper];
  }
  return null;
}

function rate(before, now, metric) {
  const added = Number(BigInt(now.metrics[metric]) - BigInt(before.metrics[metric]));
  return added * 1000 / (now.status.uptime_ms - before.status.uptime_ms);
}

const hasTable = ({ status }) =>
  ["voter", "standby"].includes(status.role) && "owners" in status;
const perSecond = ([value]) => [rounded(value ?? 0), "/s"];
const timeParts = (ms) => (ms < 999.5 ? [rounded(ms), "ms"] : [rounded(ms / 1000), "s"]);
const timeText = (ms) => timeParts(ms).join(" ");

// measure(now, recent) gives the value of each curve, or null; `recent` has the overviews before
// `now`, at least one. headline(values) gives a number and its unit, and remark(values, overview)
// the line below.
const PLOTS = [
  {
    id: "leases",
    title: "Leases",
    isOn: hasTable,
    measure: (now) => [+now.status.leases_own + +now.status.leases_del],
    headline: ([count]) => [exact(count)],
    remark: (_, now) => plural(now.status.owners, "owner"),
  },
  {
    id: "commits",
    title: "Cluster writes",
    isOn: hasTable,
    measure: (now, recent) => [rate(recent.at(-1), now, "tenure_raft_commands_applied_total")],
    headline: perSecond,
    remark: (_, now) => `${exact(now.metrics.tenure_raft_commands_applied_total)} applied`,
  },
  {
    id: "calls",
    title: "Local calls",
    measure: (now, recent) => [rate(recent.at(-1), now, "tenure_calls_total")],
    headline: perSecond,
    remark: (_, now) => plural(now.metrics.tenure_api_connections, "connection"),
  },
  {
    id: "latency",
    title: "Local latency",
    measure: (now, recent) => [0.99, 0.5]
      .map((share) => quantile(recent[0], now, "tenure_request_duration_seconds", share)),
    headline: ([p99]) => (p99 === null ? ["–"] : [timeParts(p99)[0], `${timeParts(p99)[1]} p99`]),
    remark: ([, median]) => (median ? `median ${timeText(median)}` : "no recent requests"),
    label: timeText,
  },
  {
    id: "redis",
    title: "Redis commands",
    isOn: ({ status }) => Boolean(status.redis_address),
    measure: (now, recent) => [rate(recent.at(-1), now, "tenure_redis_commands_total")],
    headline: perSecond,
    remark: (_, now) => {
      const p99 = quantile(recent[0] ?? now, now, "tenure_redis_command_duration_seconds", 0.99);
      const connections = plural(now.metrics.tenure_redis_connections, "connection");
      return p99 === null ? connections : `${connections}, p99 ${timeText(p99)}`;
    },
  },
];

let recent = [];
let latest = null;

// 1, 2, 3, 4, 5, 6 or 8 times a power of ten.
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 3, 4, 5, 6, 8, 10].find((factor) => factor * power >= value) * power;
}

// The runs of neighbouring points that have a value on that curve.
function runsOf(points, curve) {
  const runs = [];
  points.forEach((point, index) => {
    const before = points[index - 1];
    if (point.values[curve] === null) {
      return;
    }
    if (!before || before.values[curve] === null || point.at - before.at > GAP_MS) {
      runs.push([]);
    }
    runs.at(-1).push(point);
  });
  return runs;
}

function drawCurves(plot) {
  const { points, canvas } = plot;
  const { width, height } = canvas.getBoundingClientRect();
  const end = points.at(-1).at;
  const span = Math.max(1000, end - points[0].at);
  const highest = Math.max(0, ...points.flatMap((point) => point.values));
  const top = highest > 0 ? ceiling(highest) : 1;
  const x = (point) => (width - 10) * (1 - (end - point.at) / span);
  const y = (value) => height - 5 - (height - 5 - PAD) * value / top;
  const label = (text, anchor, at) =>
    svg("text", { x: at, y: PAD - 5, "text-anchor": anchor }, text);
  const shapes = [svg("line", { class: "grid", x1: 0, x2: width, y1: PAD, y2: PAD }),
    label(`last ${duration(Math.round(span / 1000) * 1000)}`, "end", width - 10),
    highest > 0 && label((plot.label ?? rounded)(top), "start", plot.inset())];
  points.at(-1).values.forEach((_, curve) => {
    for (const run of runsOf(points, curve)) {
      const d = `M${run.map((point) => `${x(point)} ${y(point.values[curve])}`).join("L")}h0`;
      shapes.push(curve === 0 && svg("path", { class: "area", d: `${d}V${height}H${x(run[0])}Z` }),
        svg("path", { class: curve === 0 ? "curve" : "curve second", d }));
    }
  });
  const marked = plot.chosen ?? points.at(-1);
  shapes.push(
    plot.chosen &&
      svg("line", { class: "cursor", x1: x(marked), x2: x(marked), y1: PAD, y2: height }),
    marked.values[0] !== null &&
      svg("circle", { class: "point", cx: x(marked), cy: y(marked.values[0]), r: 4 }));
  setChildren(canvas, ...shapes);
  plot.pointAt = (left) => points
    .reduce((best, point) => (Math.abs(x(point) - left) < Math.abs(x(best) - left) ? point : best));
}

function draw(plot) {
  if (plot.card.hidden || plot.points.length === 0) {
    return;
  }
  plot.chosen = plot.points.includes(plot.chosen) ? plot.chosen : null;
  const point = plot.chosen ?? plot.points.at(-1);
  const [number, unit] = plot.headline(point.values);
  setChildren(plot.value, html("span", {}, number), unit && html("small", {}, unit));
  setText(plot.note,
    plot.chosen ? `at ${clockTime(point.time)}` : plot.remark(point.values, latest));
  drawCurves(plot);
}

export function addSample(overview) {
  const at = performance.now();
  const isSameRun = latest && overview.status.pid === latest.status.pid &&
    +overview.status.uptime_ms > +latest.status.uptime_ms && at - latest.at <= GAP_MS;
  if (isSameRun && recent.length > 1 && at - latest.at < SAMPLE_MS) {
    return;
  }
  recent = isSameRun ? recent.slice(-LATENCY_SAMPLES) : [];
  latest = { ...overview, at };
  for (const plot of PLOTS) {
    plot.card.hidden = plot.isOn ? !plot.isOn(overview) : false;
  }
  for (const plot of PLOTS.filter(({ card }) => !card.hidden && recent.length > 0)) {
    plot.points = plot.points.filter((point) => at - point.at <= SPAN_MS_MAX);
    plot.points.push({ at, time: Date.now(), values: plot.measure(latest, recent) });
    draw(plot);
  }
  recent.push(latest);
}

// The pointer or the arrow keys choose a moment, whose value is shown in place of the latest.
function setUp(plot) {
  plot.points = [];
  plot.value = html("p", { class: "value" }, "–");
  plot.note = html("p", { class: "remark" });
  plot.canvas = svg("svg", { "aria-hidden": true });
  plot.card = html("div", {
    id: `plot-${plot.id}`, class: "plot", tabindex: 0, role: "group", "aria-label": plot.title,
  }, html("h2", {}, plot.title), plot.value, plot.note, plot.canvas);
  plot.card.hidden = Boolean(plot.isOn);
  plot.inset = () => parseFloat(getComputedStyle(plot.note).paddingLeft);
  const choose = (point) => {
    plot.chosen = point;
    draw(plot);
  };
  plot.canvas.addEventListener("pointermove", (event) => {
    choose(plot.pointAt?.(event.clientX - plot.canvas.getBoundingClientRect().left));
  });
  plot.canvas.addEventListener("pointerleave", () => choose(null));
  plot.card.addEventListener("blur", () => choose(null));
  plot.card.addEventListener("keydown", (event) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (step) {
      const index = plot.chosen ? plot.points.indexOf(plot.chosen) : plot.points.length;
      choose(plot.points[Math.max(0, index + step)]);
    }
  });
  new ResizeObserver(() => draw(plot)).observe(plot.canvas);
  $("plots").append(plot.card);
}

PLOTS.forEach(setUp);
