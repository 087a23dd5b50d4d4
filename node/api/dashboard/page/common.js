// What all parts of the page use: building elements, wording numbers, and asking the node.
//
// Whatever the node sends becomes a text node and never markup. Its numbers are strings of digits:
// they are shown as they are, and converted only for plots and durations.

export const $ = (id) => document.getElementById(id);

function build(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    element.setAttribute(name, value);
  }
  element.append(...children.filter(Boolean));
  return element;
}

export function html(tag, attributes = {}, ...children) {
  return build(document.createElement(tag), attributes, children);
}

export function svg(tag, attributes = {}, ...children) {
  return build(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

// These two leave alone what has not changed, so that a selection and an animation last and a
// screen reader is not told again.
export function setText(element, text) {
  if (element.textContent !== text) {
    element.textContent = text;
  }
}

export function setChildren(element, ...children) {
  const wanted = children.filter(Boolean);
  wanted.forEach((child, index) => {
    const present = element.childNodes[index];
    if (!present) {
      element.append(child);
    } else if (!present.isEqualNode(child)) {
      update(present, child);
    }
  });
  while (element.childNodes.length > wanted.length) {
    element.lastChild.remove();
  }
}

// A button is changed and not replaced, as is what contains one, so that it keeps the focus. So is
// all of the dialog, where a pid must stay selected while the duration beside it changes.
function update(present, wanted) {
  const stays = present.matches?.("button, dialog *") || present.querySelector?.("button");
  if (!stays || present.nodeName !== wanted.nodeName) {
    present.replaceWith(wanted);
    return;
  }
  present.getAttributeNames().filter((each) => !wanted.hasAttribute(each))
    .forEach((each) => present.removeAttribute(each));
  [...wanted.attributes].forEach((each) => present.setAttribute(each.name, each.value));
  setChildren(present, ...wanted.childNodes);
}

// Returns a function that puts a lost focus back, if it is in a table now. When its row has gone by
// then, the row in that place gets it, or else the region around the table.
export function saveFocus() {
  const focused = document.activeElement;
  const cell = focused.closest("td");
  if (!cell) {
    return () => {};
  }
  const body = cell.closest("tbody");
  const [rowIndex, column] = [cell.parentNode.sectionRowIndex, cell.cellIndex];
  return () => {
    if (!document.activeElement.matches("body, dialog *")) {
      return; // it is not lost
    }
    const row = body.rows[Math.min(rowIndex, body.rows.length - 1)];
    const nearest = row?.cells[column].querySelector("button") ?? row?.querySelector("button") ??
      body.closest("[tabindex]");
    (focused.isConnected ? focused : nearest).focus({ preventScroll: true });
  };
}

// A row stays in place, and with it the keyboard's focus.
export function showRows(body, rows) {
  const restoreFocus = saveFocus();
  rows.forEach((cells, index) => setChildren(body.rows[index] ?? body.insertRow(), ...cells));
  [...body.rows].slice(rows.length).forEach((row) => row.remove());
  restoreFocus();
}

// For rows that come, go and move: each item keeps its row, and with it the keyboard's focus.
export function showItems(body, items, cellsOf) {
  const restoreFocus = saveFocus();
  const wanted = new Set(items.map(idOfKey));
  [...body.rows].filter((row) => !wanted.has(row.dataset.id)).forEach((row) => row.remove());
  const rows = new Map([...body.rows].map((row) => [row.dataset.id, row]));
  items.forEach((item, index) => {
    const row = rows.get(idOfKey(item)) ?? html("tr", { "data-id": idOfKey(item) });
    if (body.rows[index] !== row) {
      body.insertBefore(row, body.rows[index] ?? null);
    }
    setChildren(row, ...cellsOf(item));
  });
  restoreFocus(); // a row that moves loses the focus too
}

export const idOfKey = ({ ns, key }) => `${ns} ${key}`;

export const wordsOf = (query) => query.split(" ").filter(Boolean);

// An owner as `describe` shortens it. Any other three dots are part of a name.
const DOTTED_OWNER = /(?<!\S)([!-~]{12})\.{3}([!-~]{8})(?!\S)/g;

// Turns what was typed into a query, so that a name can be pasted as it is shown. The ends of a
// shortened name become two words, and a character that visible() spells out becomes itself.
export function queryOf(typed) {
  const words = typed.replace(DOTTED_OWNER, "$1 $2").replace(/…|\s/g, " ").trim() || typed.trim();
  return words.replace(/\\u\{([0-9a-f]{1,5})\}/g, (spelled, hex) => {
    const character = String.fromCodePoint(parseInt(hex, 16));
    return visible(character) === spelled ? character : spelled;
  });
}

const folded = (text) => text.toLowerCase().toUpperCase().normalize("NFD");

// The rule of the node's search: each word occurs in one of the names, in any case, and with its
// accents composed or not.
export const matches = (query, ...names) =>
  wordsOf(folded(query)).every((word) => folded(names.join(" ")).includes(word));

export const isPressed = (button) => button.getAttribute("aria-pressed") === "true";
export const setPressed = (button, pressed) => button.setAttribute("aria-pressed", pressed);

// Characters that are invisible or reorder their neighbours could make one name look like another.
// Within one of Unicode's emoji they have a visible effect.
const EMOJI_OR_INVISIBLE = new RegExp(String.raw`(\p{RGI_Emoji})|[^\P{Cc}\n\t]|` +
  String.raw`[\p{Cf}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}\u2800]`, "gv");

export function visible(text) {
  return /^[ -~]*$/.test(text) ? text : text.replace(EMOJI_OR_INVISIBLE,
    (character, emoji) => emoji ?? `\\u{${character.codePointAt(0).toString(16)}}`);
}

export function name(text) {
  const shown = visible(text);
  // Generated names differ at their end, so a name that does not fit loses its middle. The style
  // sheet counts the last 10 characters as 10 columns, which holds only for ASCII.
  const parts = /^[!-~]{20,}$/.test(shown)
    ? [html("span", { class: "head" }, shown.slice(0, -10)), shown.slice(-10)] : [shown];
  return html("bdi", { class: "name", title: shown }, ...parts);
}

// A generated owner has a UUID or the like after a colon, and loses its middle as in `describe`.
export const shortOwner = (text) => (/^[!-~]*:[-0-9a-f]{32}[!-~]*$/.test(text)
  ? `${text.slice(0, 12)}…${text.slice(-8)}` : visible(text));

export const ownerName = (text) => (shortOwner(text) === visible(text) ? name(text)
  : html("bdi", { class: "name", title: text }, shortOwner(text)));

export const withheld = () => html("span", {
  class: "withheld",
  title: "The value of a Redis lock is its holder's secret. The node does not send it.",
}, "value hidden");

export const exact = (digits) => BigInt(digits).toLocaleString("en");

export function plural(count, word) {
  return `${exact(count)} ${word}${Number(count) === 1 ? "" : "s"}`;
}

const THREE_DIGITS = new Intl.NumberFormat("en", {
  notation: "compact",
  maximumSignificantDigits: 3,
});

export const rounded = (number) => THREE_DIGITS.format(Math.round(number * 100) / 100);

export function duration(ms) {
  const s = Math.floor(ms / 1000);
  const [days, hours, minutes] = [s / 86400, s / 3600 % 24, s / 60 % 60].map(Math.floor);
  if (s < 10) {
    return `${(Math.floor(ms / 100) / 10)}s`;
  }
  const parts = [[days, "d"], [hours, "h"], [minutes, "m"], [s % 60, "s"]];
  const first = parts.findIndex(([count]) => count > 0);
  return parts.slice(first, first + 2).filter(([count]) => count > 0)
    .map(([count, unit]) => count + unit).join(" ");
}

export const clockTime = (ms) => new Date(ms).toLocaleTimeString("en-GB");

export const sleep = (ms) => new Promise((resolve) => { setTimeout(resolve, ms); });

// Relative to the page, so that it works behind a proxy's prefix, and without the password that
// its address may have: fetch() refuses those.
export function route(path, query = {}) {
  const url = new URL(path, location.origin + location.pathname);
  url.search = Object.entries(query).filter(([, value]) => value !== "")
    .map(([key, value]) => `${key}=${encodeURIComponent(value)}`).join("&");
  return url;
}

const ANSWER_MS = 3000;

// Why the node has refused the login. The browser then forgets it, so later refusals say less.
let refusal = null;

// Throws an Error with a few words on why there is no answer. Its cause is the HTTP status, if any.
export async function ask(url) {
  let response;
  let body;
  try {
    response = await fetch(url, {
      headers: { "Tenure-No-Prompt": "1" }, // the request would hang behind a prompt for a login
      signal: AbortSignal.timeout(ANSWER_MS),
    });
    body = await response.text();
  } catch {
    throw new Error("the node does not answer");
  }
  refusal = response.status === 401 ? refusal ?? body : null;
  if (!response.ok) {
    const why = (refusal ?? body).trim().slice(0, 300).replace(/\.$/, "");
    throw new Error(why || `status ${response.status}`, { cause: response.status });
  }
  return JSON.parse(body);
}

const HISTORY_ATTEMPTS = 4;

// The node's last minutes. Unlike the polls, nothing repeats this request, so it is retried here.
export async function askHistory() {
  for (let attempt = 0; attempt < HISTORY_ATTEMPTS; attempt++) {
    try {
      return await ask(route("api/history"));
    } catch {
      await sleep(500);
    }
  }
  return { samples: [], changes: [] };
}
