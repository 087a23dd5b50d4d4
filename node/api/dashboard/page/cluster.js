// The members, as a picture and as a list.
//
// Voters and standbys stand on a ring, in the order of their names, so that nothing moves when
// leadership does. Sidecars, and whoever does not fit there, are dots in an orbit around it.
// This node knows only its own links. A member that it reaches counts as following the leader
// unless it reports otherwise.
import { $, duration, exact, html, setChildren, setPressed, setText, svg, visible }
  from "./common.js";

const RING_MAX = 7;
const ROLES = ["voter", "standby", "spare", "none"];

let shown = null;

export const nameOf = (member) => visible(member.name) || member.id;

function roleOf(member) {
  if (member.ephemeral) {
    return "sidecar";
  }
  return member.leader ? "leader" : member.role === "none" ? "no role" : member.role;
}

function toneOf(member) {
  if (member.state === "down" || member.state === "isolated") {
    return "bad";
  }
  return member.state === "up" && !member.leaderless ? "good" : "warn";
}

// The leader knows the lag of all that have a log, any other node only its own. "": unknown.
function lagOf(member, status) {
  if (member.leader || !["voter", "standby"].includes(member.role)) {
    return "";
  }
  return member.self ? status.lag_entries : member.lag_entries;
}

function conditionOf(member, status) {
  if (member.state !== "up") {
    return member.state;
  }
  if (member.leaderless) {
    return "no leader";
  }
  const lag = lagOf(member, status);
  return lag === "" ? "" : `lag ${exact(lag)}`;
}

function sorted(members) {
  const rank = (member) => (member.ephemeral ? ROLES.length : ROLES.indexOf(member.role));
  return [...members].sort((a, b) => rank(a) - rank(b) ||
    nameOf(a).localeCompare(nameOf(b), "en", { numeric: true }) || a.id.localeCompare(b.id));
}

// So many points at equal distances along a rounded rectangle (a superellipse).
function orbitPoints(count, radiusX, radiusY) {
  const bend = (value) => Math.sign(value) * Math.abs(value) ** 0.72;
  const path = [];
  for (let step = 0; step <= 720; step++) {
    const angle = step / 360 * Math.PI;
    const point = { x: radiusX * bend(Math.sin(angle)), y: -radiusY * bend(Math.cos(angle)) };
    const before = path.at(-1) ?? { ...point, along: 0 };
    const along = before.along + Math.hypot(point.x - before.x, point.y - before.y);
    path.push({ ...point, along });
  }
  const length = path.at(-1).along;
  return Array.from({ length: count },
    (_, index) => path.find((point) => point.along >= (index + 0.5) / count * length));
}

function ringOf(members) {
  const residents = members.filter((member) => !member.ephemeral);
  return residents.length <= RING_MAX ? residents
    : residents.filter((member) => ["voter", "standby"].includes(member.role)).slice(0, RING_MAX);
}

function layOut(members, width, height) {
  const ring = ringOf(members);
  const orbit = members.filter((member) => !ring.includes(member));
  const margin = orbit.length > 0 ? 26 : 0;
  const radiusY = ring.length < 2 ? 0 : height / 2 - 70 - margin;
  const radiusX = Math.min(radiusY * 1.45, width / 2 - 54 - margin);
  const turn = ring.length === 2 ? -0.25 : 0;
  const angles = ring.map((_, index) => (index / ring.length + turn) * 2 * Math.PI);
  const heights = angles.map((angle) => -radiusY * Math.cos(angle));
  const middle = (Math.min(...heights) + Math.max(...heights)) / 2;
  const places = new Map(ring.map((member, index) => [member, {
    x: radiusX * Math.sin(angles[index]),
    y: heights[index] - middle,
    inRing: true,
  }]));
  const reach = [Math.min(width / 2 - 14, height * 0.82), height / 2 - 14];
  orbitPoints(orbit.length, ...reach).forEach((point, index) => places.set(orbit[index], point));
  return { places, track: orbit.length > 0 ? orbitPoints(120, ...reach) : [] };
}

function drawLinks(members, places) {
  const self = members.find((member) => member.self);
  const leader = members.find((member) => member.leader);
  const reached = (member) => ["up", "tcp-only", "one-way"].includes(member.state);
  const line = (from, to, kind) => {
    const [a, b] = [places.get(from), places.get(to)];
    const far = a.inRing && b.inRing ? "" : " far";
    return svg("line", { class: `link ${kind}${far}`, x1: a.x, y1: a.y, x2: b.x, y2: b.y });
  };
  const follows = (member) => leader && member !== leader && reached(leader) && reached(member) &&
    !member.leaderless;
  const lines = members.filter(follows).map((member) => line(leader, member, "follows"));
  for (const member of self ? members : []) {
    const isDrawn = (self === leader && follows(member)) || (member === leader && follows(self));
    if (member !== self && !isDrawn && places.get(member).inRing) {
      lines.unshift(line(self, member, reached(member) ? "own" : "broken"));
    }
  }
  return lines;
}

function shorten(text, max) {
  const characters = [...text];
  const tail = Math.floor(max / 2);
  return characters.length <= max ? text
    : `${characters.slice(0, max - tail - 1).join("")}…${characters.slice(-tail).join("")}`;
}

const GLYPHS = {
  leader: "M-10 7-12-6-5-1 0-9 5-1 12-6 10 7Z",
  good: "M-7 0-2 5 7-5",
  warn: "M0-8V2M0 7.5V8",
  bad: "M-6-6 6 6M6-6-6 6",
};

function drawMember(member, place, status, nameMax) {
  const caption = [roleOf(member), conditionOf(member, status)].filter(Boolean).join(" · ");
  const group = svg("g", {
    class: `member ${member.leader ? "leader" : member.role}${place.inRing ? "" : " dot"}`,
    "data-id": member.id,
    "data-tone": toneOf(member),
    transform: `translate(${place.x} ${place.y})`,
  }, svg("title", {}, `${nameOf(member)}\n${caption}\n${member.address}`));
  const radius = !place.inRing ? (member.ephemeral ? 4.5 : 7)
    : member.leader ? 26 : member.role === "voter" ? 22 : 18;
  if (member.leader) {
    group.append(svg("circle", { class: "halo", r: radius + 8 }));
  }
  group.append(svg("circle", { class: "body", r: radius }));
  if (member.self) {
    const offset = place.inRing ? radius * 0.74 : 0;
    group.append(svg("circle", { class: "self", cx: offset, cy: -offset, r: 5.5 }));
  }
  if (place.inRing) {
    const glyph = member.leader && toneOf(member) === "good" ? "leader" : toneOf(member);
    const y = place.y < -1 ? -radius - 30 : radius + 23;
    group.append(svg("path", { class: "glyph", d: GLYPHS[glyph] }),
      svg("text", { class: "title", y }, shorten(nameOf(member), nameMax)),
      svg("text", { class: "caption", y: y + 16 }, caption));
  }
  return group;
}

function drawPicture(members, status) {
  const { clientWidth: width, clientHeight: height } = $("picture");
  if (members.length === 0) {
    setChildren($("picture"), html("div", { class: "empty" }, html("strong", {}, "No members"),
      html("span", {}, "This node has not joined a cluster yet.")));
    return;
  }
  if (!$("picture").querySelector("svg")) {
    setChildren($("picture"), svg("svg", { role: "img", "aria-label": "The members of the " +
      "cluster and their links. The button List shows the same as a table." }));
  }
  const { places, track } = layOut(members, width, height);
  const canvas = $("picture").firstChild;
  canvas.setAttribute("viewBox", `${-width / 2} ${-height / 2} ${width} ${height}`);
  setChildren(canvas,
    svg("polygon", { class: "track", points: track.map(({ x, y }) => `${x},${y}`).join(" ") }),
    svg("g", {}, ...drawLinks(members, places)),
    ...members.map((member) => drawMember(member, places.get(member), status,
      width < 480 ? 12 : 20)));
}

function memberRow(member, status) {
  const lag = lagOf(member, status);
  const since = member.self || member.since_s === "0" ? ""
    : `for ${duration(member.since_s * 1000)}`;
  return html("tr", {},
    html("td", {}, html("b", {}, nameOf(member)), member.self && " (this node)",
      html("small", {}, [member.address, member.version].filter(Boolean).join(" · "))),
    html("td", {}, roleOf(member)),
    html("td", {}, html("span", { class: "state", "data-tone": toneOf(member) },
      member.leaderless ? "no leader" : member.state), html("small", {}, since)),
    html("td", { class: "number" }, lag === "" ? "–" : exact(lag)));
}

function legend(members) {
  const item = (kind, text) => html("span", {}, html("i", { class: kind }), text);
  const dots = (some, what) => some.length > 0 && item("dot",
    `${some.filter((member) => member.state === "up").length} of ${some.length} ${what} up`);
  return [
    item("self", "this node"),
    members.length > 1 && item("follows", "follows the leader"),
    $("picture").querySelector(".link.own") && item("own", "link"),
    $("picture").querySelector(".link.broken") && item("broken", "no link"),
    dots(members.filter((member) => !member.ephemeral).slice(ringOf(members).length), "others"),
    dots(members.filter((member) => member.ephemeral), "sidecars"),
  ];
}

export function showCluster(overview) {
  shown = overview;
  const { status } = overview;
  const members = sorted(overview.members.map((member) => (
    member.self ? { ...member, leaderless: status.leader_id === "" } : member)));
  setText($("raft"), status.commit_index === "0" ? ""
    : `term ${exact(status.term)} · entry ${exact(status.commit_index)}`);
  if ($("picture").hidden) {
    setChildren($("member-rows"), ...members.map((member) => memberRow(member, status)));
    setChildren($("legend"), html("span", {}, "Lag is in log entries. Only the leader knows it " +
      "of the other members."));
  } else {
    drawPicture(members, status);
    setChildren($("legend"), ...legend(members));
  }
}

function chooseView(asList) {
  $("picture").hidden = asList;
  $("members").hidden = !asList;
  setPressed($("show-picture"), !asList);
  setPressed($("show-members"), asList);
}

$("show-picture").addEventListener("click", () => chooseView(false));
$("show-members").addEventListener("click", () => chooseView(true));
new ResizeObserver(() => shown && showCluster(shown)).observe($("picture"));
