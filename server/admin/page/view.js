// What the reader looks at. It is kept in the URL, as ?search=…&group=…&sort=…#KEY, so that it survives a reload, can
// be sent to a colleague, and follows the browser's Back. After a change, the document gets a "viewchange" event.

/**
 * key is the one in the panel. group is the prefix of the only group that is listed, or "" for the keys without a group.
 * @typedef {{key: string | null, search: string, group: string | null, sort: string}} View
 */

const sortOrders = ["wait", "waiters", "age", "left"]; // the first is the default

/** A key has no spaces or line breaks, but it may have any other blank. @param {string} text */
export const trimKey = (text) => text.replace(/^[ \n]+|[ \n]+$/g, "");

/** @returns {View} */
function viewOfURL() {
  const query = new URLSearchParams(location.search);
  let key = location.hash.slice(1);
  try {
    key = decodeURIComponent(key);
  } catch {
    /* typed by hand, with a %: this is the key itself */
  }
  return {
    key: trimKey(key) || null,
    search: query.get("search") ?? "",
    group: query.get("group"),
    sort: sortOrders.find((order) => order === query.get("sort")) ?? sortOrders[0],
  };
}

/** @param {View} v */
function urlOfView(v) {
  const url = new URL(location.pathname, location.origin);
  if (v.search) url.searchParams.set("search", v.search);
  if (v.group !== null) url.searchParams.set("group", v.group);
  if (v.sort !== sortOrders[0]) url.searchParams.set("sort", v.sort);
  if (v.key !== null) url.hash = encodeURIComponent(v.key);
  return url.href;
}

export let view = viewOfURL();
let isTyping = false; // the last change was one of the search text alone

/** The event's detail is the previous view. @param {View} next */
function setView(next) {
  const detail = view;
  view = next;
  document.dispatchEvent(new CustomEvent("viewchange", { detail }));
}

/** Each change is one step of the browser's history, but a whole search text is only one. @param {Partial<View>} change */
export function changeView(change) {
  const next = { ...view, ...change };
  const url = urlOfView(next);
  const types = Object.keys(change).join() === "search";
  if (url === urlOfView(view) || (types && isTyping)) window.history.replaceState(null, "", url);
  else window.history.pushState(null, "", url);
  isTyping = types;
  setView(next);
}

window.addEventListener("popstate", () => {
  isTyping = false;
  setView(viewOfURL());
});
