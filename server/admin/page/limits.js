// The usage of limits, quotas and event loops, and the work that was refused.

import { isIncomplete, isUnknown } from "./source.js";
import { byId, fillTable, integer, keyText, make, number, setText } from "./text.js";

const quotasShown = 4; // only the fullest quotas are shown until the user expands the list
const nearlyFull = 0.9; // from this share on, a limit is also shown at the top of the page
const gaugeNames = {
  connections: "Connections",
  waiters: "Total waiters",
  waiters_per_key: "Longest queue",
  keys: "Active keys",
  acquires_in_flight: "Acquires in flight",
  releases_in_flight: "Releases in flight",
};
const gaugeRows = {};
/** @param {string} list the id of the row's list @param {string} name of the gauge */
function gaugeRow(list, name) {
  const id = `${list} ${name}`;
  if (gaugeRows[id]) return gaugeRows[id];
  const label = gaugeNames[name] || keyText(name);
  const numbers = make("span", "numbers");
  const fill = make("div", "fill");
  const track = make("div", "track", fill);
  track.setAttribute("role", "meter");
  track.setAttribute("aria-label", label);
  track.setAttribute("aria-valuemin", "0");
  const item = make("li", "", make("div", "row", make("span", "name", label), numbers), track);
  item.dataset.gauge = name;
  gaugeRows[id] = { item, numbers, fill, track };
  return gaugeRows[id];
}

/** @param {string} id of the list @param {{name: string, used: number, limit: number, open: boolean}[]} gauges */
function showGauges(id, gauges) {
  const items = gauges.map((g) => gaugeRow(id, g.name).item);
  const shown = byId(id).children;
  if (items.length !== shown.length || items.some((item, i) => item !== shown[i])) byId(id).replaceChildren(...items);
  for (const g of gauges) {
    const row = gaugeRow(id, g.name);
    const share = g.limit > 0 ? Math.min(1, g.used / g.limit) : 0;
    const used = integer.format(g.used) + (isIncomplete(g.name) ? " known," : "");
    setText(
      row.numbers,
      isUnknown(g.name) ? "not known" : `${used} of ${integer.format(g.limit)} (${number(share * 100)} %)`,
    );
    row.item.classList.toggle("closed", !g.open);
    row.fill.style.width = `${share * 100}%`;
    row.track.setAttribute("aria-valuemax", String(g.limit));
    row.track.setAttribute("aria-valuenow", String(Math.min(g.used, g.limit)));
    row.track.setAttribute("aria-valuetext", row.numbers.textContent + (g.open ? "" : ", refusing"));
  }
}

let quotas = []; // fullest first
let allQuotas = false;
function showQuotas() {
  byId("quotas-part").hidden = quotas.length === 0;
  byId("all-quotas").hidden = quotas.length <= quotasShown;
  setText(byId("all-quotas"), allQuotas ? "Show the fullest" : `Show all ${integer.format(quotas.length)}`);
  showGauges("quotas", allQuotas ? quotas : quotas.slice(0, quotasShown));
}
byId("all-quotas").addEventListener("click", () => {
  allQuotas = !allQuotas;
  showQuotas();
});

function showRefusals(refusals) {
  const rows = Object.entries(refusals)
    .filter(([, n]) => n > 0)
    .sort()
    .map(([reason, n]) => [reason.replaceAll("_", " "), integer.format(n)]);
  setText(byId("no-refusals"), "Nothing was refused.");
  byId("no-refusals").hidden = rows.length > 0;
  byId("refusals-table").hidden = rows.length === 0;
  fillTable("refusals", rows);
}

/** @param {object} leaderStatus the status that has the figures */
export function showLimits(leaderStatus) {
  const fullness = (q) => (q.limit > 0 ? q.used / q.limit : -1); // a limit of 0 is always reached, on purpose
  quotas = [...(leaderStatus.user_limits ?? []), ...(leaderStatus.quotas ?? [])].sort(
    (a, b) => fullness(b) - fullness(a),
  );
  showQuotas();
  const near = [...leaderStatus.gauges, ...quotas].filter((g) => fullness(g) >= nearlyFull);
  showGauges("near-limits", near.slice(0, quotasShown));
  showGauges("limits", leaderStatus.gauges);
  byId("loops-part").hidden = leaderStatus.loops.length < 2;
  fillTable(
    "loops",
    leaderStatus.loops.map((l, i) => [String(i), ...[l.connections, l.keys, l.waiters].map(integer.format)]),
  );
  showRefusals(leaderStatus.totals.refusals);
}
