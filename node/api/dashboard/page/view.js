// What the table of leases shows, which the page's address holds: so a search survives a reload,
// can be sent to a colleague, and is undone by the back button.

const NAMES = ["q", "state", "owner", "namespace", "sort"];

export const view = {}; // a string for each name; "" if it is not set
const listeners = [];
let isTyping = false;

function readAddress() {
  const query = new URLSearchParams(location.search);
  NAMES.forEach((name) => { view[name] = query.get(name) ?? ""; });
}

export function onView(listener) {
  listeners.push(listener);
}

// A run of changes that are `typed` makes one entry in the browser's history.
export function setView(changes, typed = false) {
  const wanted = { ...view, ...changes };
  if (NAMES.some((name) => wanted[name] !== view[name])) {
    const url = new URL(document.URL);
    url.search = new URLSearchParams(Object.entries(wanted).filter(([, value]) => value !== ""));
    const goesOn = isTyping && NAMES.every((name) => name === "q" || wanted[name] === view[name]);
    history[goesOn ? "replaceState" : "pushState"](null, "", url);
    isTyping = true;
    readAddress();
  }
  isTyping &&= typed;
  listeners.forEach((listener) => listener());
}

addEventListener("popstate", () => {
  isTyping = false;
  readAddress();
  listeners.forEach((listener) => listener());
});
readAddress();
