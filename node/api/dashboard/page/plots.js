// Rates and latency, from the differences between samples of the node's counters. Each overview has
// a sample, and the node's history has those of the time in which this page did not ask.
import { $, askHistory, clockTime, duration, exact, html, plural, rounded, setChildren, setText,
  svg } from "./common.js";

const SAMPLE_MS = 900; // at least; every second poll
const GAP_MS = 5000; // a longer silence breaks the curves
const SPAN_MS_MAX = 300000;
const LATENCY_SAMPLES = 5; // a quantile of one second's calls would mostly be noise
const PAD = 20; // pixels above the highest value

let samples = []; // oldest first; `at` is on this page's clock, and `run` counts restarts
let latest = null; // the overview of the last sample

// In a histogram of the samples, the time in ms below which `share` of what was added between two
// of them lies; linear within a bucket, as Prometheus has it. null: nothing was.
function quantile(before, now, histogram, share) {
  const buckets = latest.metrics.tenure_request_duration_seconds; // all have these bounds
  const counts = now[histogram].map((count, index) => count - before[histogram][index]);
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

const rate = (before, now, counter) =>
  (now[counter] - before[counter]) * 1000 / (now.at_ms - before.at_ms);

const hasTable = ({ status }) =>
  ["voter", "standby"].includes(status.role) && "owners" in status;
const perSecond = ([value]) => [rounded(value ?? 0), "/s"];
const timeParts = (ms) => (ms < 999.5 ? [rounded(ms), "ms"] : [rounded(ms / 1000), "s"]);
const timeText = (ms) => timeParts(ms).join(" ");

// measure(now, recent) gives the value of each curve, or null; `recent` has the samples before
// `now`, at least one. headline(values) gives a number and its unit, and remark(values, overview)
// the line below.
const PLOTS = [
  {
    id: "leases",
    title: "Leases",
    isOn: hasTable,
    measure: (now) => [now.leases === null ? null : Number(now.leases)],
    headline: ([count]) => [count === null ? "unknown" : exact(count)],
    remark: (_, now) => `${exact(now.status.leases_del)} in teardown`,
  },
  {
    id: "grants",
    title: "Grants",
    isOn: hasTable,
    measure: (now, recent) => ["grants", "releases"].map((of) => rate(recent.at(-1), now, of)),
    headline: perSecond,
    remark: ([, releases]) => `releases ${rounded(releases)} /s`,
  },
  {
    id: "commits",
    title: "Cluster writes",
    isOn: hasTable,
    measure: (now, recent) => [rate(recent.at(-1), now, "commands")],
    headline: perSecond,
    remark: (_, now) => `${exact(now.metrics.tenure_raft_commands_applied_total)} applied`,
  },
  {
    id: "calls",
    title: "Local calls",
    measure: (now, recent) => [rate(recent.at(-1), now, "calls")],
    headline: perSecond,
    remark: (_, { metrics }) => plural(Number(metrics.tenure_api_connections) +
      Number(metrics.tenure_network_connections ?? 0), "connection"),
  },
  {
    id: "latency",
    title: "Local latency",
    measure: (now, recent) => [0.99, 0.5]
      .map((share) => quantile(recent[0], now, "call_durations", share)),
    headline: ([p99]) => (p99 === null ? ["–"] : [timeParts(p99)[0], `${timeParts(p99)[1]} p99`]),
    remark: ([, median]) => (median ? `median ${timeText(median)}` : "no recent requests"),
    label: timeText,
  },
  {
    id: "redis",
    title: "Redis commands",
    isOn: ({ status }) => Boolean(status.redis_address),
    measure: (now, recent) => [rate(recent.at(-1), now, "redis_commands")],
    headline: perSecond,
    remark: (_, now) => {
      const last = samples.at(-1);
      const [first = last] = samplesBefore(samples.length - 1);
      const p99 = quantile(first, last, "redis_durations", 0.99);
      const connections = plural(now.metrics.tenure_redis_connections, "connection");
      return p99 === null ? connections : `${connections}, p99 ${timeText(p99)}`;
    },
  },
];

// The samples from which the one at `index` is measured: none behind a restart or a silence.
function samplesBefore(index) {
  const { at, run } = samples[index];
  const recent = samples.slice(Math.max(0, index - LATENCY_SAMPLES), index)
    .filter((sample) => sample.run === run && at - sample.at <= LATENCY_SAMPLES * GAP_MS);
  return at - recent.at(-1)?.at <= GAP_MS ? recent : [];
}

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
  plot.chosen = plot.points.find((point) => point.at === plot.chosen?.at);
  const point = plot.chosen ?? plot.points.at(-1);
  const [number, unit] = plot.headline(point.values);
  setChildren(plot.value, html("span", {}, number), unit && html("small", {}, unit));
  setText(plot.note,
    plot.chosen ? `at ${clockTime(point.time)}` : plot.remark(point.values, latest));
  drawCurves(plot);
}

function drawAll() {
  const measured = samples.map((sample, index) => [sample, samplesBefore(index)])
    .filter(([, recent]) => recent.length > 0);
  const skewMs = Date.now() - performance.now();
  for (const plot of PLOTS) {
    plot.card.hidden = plot.isOn ? !plot.isOn(latest) : false;
  }
  for (const plot of PLOTS.filter(({ card }) => !card.hidden)) {
    plot.points = measured.map(([sample, recent]) =>
      ({ at: sample.at, time: sample.at + skewMs, values: plot.measure(sample, recent) }));
    draw(plot);
  }
}

// Adds the node's own samples of the time between `sinceAt` and the sample `first`.
async function fillGap(sinceAt, first) {
  const missed = (await askHistory()).samples
    .map((sample) => ({ ...sample, run: first.run, at: first.at - first.at_ms + +sample.at_ms }))
    .filter(({ at }) => at > sinceAt + SAMPLE_MS && at < first.at - SAMPLE_MS);
  samples = [...samples, ...missed].sort((a, b) => a.at - b.at);
  drawAll();
}

export function addSample(overview) {
  const at = performance.now();
  const last = samples.at(-1);
  const isSameRun = last && overview.status.pid === latest.status.pid &&
    +overview.sample.at_ms > +last.at_ms;
  if (isSameRun && samples.length > 1 && at - last.at < SAMPLE_MS) {
    return;
  }
  const sample = { ...overview.sample, at, run: (last?.run ?? 0) + (isSameRun ? 0 : 1) };
  latest = overview;
  samples = [...samples.filter((old) => at - old.at <= SPAN_MS_MAX), sample];
  if (!isSameRun || at - last.at > GAP_MS) {
    fillGap(last?.at ?? -Infinity, sample);
  }
  drawAll();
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
