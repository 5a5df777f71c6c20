// The charts of the last hour, with current rates and levels.

import { load } from "./api.js";
import { coverageText } from "./history.js";
import { isIncomplete, isUnknown } from "./source.js";
import { byId, clock, integer, make, number, setText } from "./text.js";

export const pollMillis = 2000;
export const stepMillis = 10000; // between two samples of the history
const rateSpanMillis = 10000;
const hourMillis = 3600000;

// A "count" is a counter, charted as a rate. A "level" is a gauge.
const charts = [
  ["waiters", "Waiters", "level"],
  ["keys", "Active keys", "level"],
  ["connections", "Connections", "level"],
  ["granted", "Grants per second", "count"],
  ["released", "Releases per second", "count"],
  ["expiries", "Expiries per second", "count"],
  ["timeout", "Timeouts and canceled waits per second", "count"],
  ["busy", "Busy replies per second", "count"],
];
// recentPolls has the last few polls, oldest first, for current rates. hourSamples has the last hour, merged
// from all reachable nodes.
let recentPolls = [];
let hourSamples = [];
let hasHistory = false;

function sampleOf(status) {
  const at = Date.parse(status.started) + status.uptime_seconds * 1000; // uses the server's clock, like the history
  const sample = { at, started: status.started, ...status.totals };
  for (const g of status.gauges) sample[g.name] = isUnknown(g.name) ? null : g.used;
  return sample;
}

function rateOf(name) {
  const last = recentPolls[recentPolls.length - 1];
  const first = recentPolls.find((s) => last.at - s.at <= rateSpanMillis + pollMillis / 2);
  if (!first || first === last) return null;
  return ((last[name] - first[name]) * 1000) / (last.at - first.at);
}

function remember(status) {
  const sample = sampleOf(status);
  const before = recentPolls[recentPolls.length - 1];
  // Start over after a gap (the page was hidden), or when another process answers.
  if (before && (before.started !== sample.started || sample.at - before.at > stepMillis)) recentPolls = [];
  recentPolls = [...recentPolls.slice(-9), sample];
}

const svg = (tag, attributes) => {
  const e = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const name in attributes) e.setAttribute(name, attributes[name]);
  return e;
};

const tiles = {};
for (const [name, label, kind] of charts) {
  const line = svg("polyline", {});
  const mark = svg("line", { y1: 0, y2: 100, visibility: "hidden" });
  const picture = svg("svg", { viewBox: "0 0 1000 100", preserveAspectRatio: "none", role: "img" });
  picture.append(line, mark);
  const value = make("div", "value", "–");
  const total = make("div", "total");
  const peakLabel = make("span", "");
  const sinceLabel = make("span", "");
  const hoverLabel = make("span", "");
  const tile = make(
    "li",
    "",
    make("div", "label", label),
    value,
    total,
    make("div", "scale", peakLabel),
    picture,
    make("div", "scale", sinceLabel, hoverLabel, make("span", "", "now")),
  );
  tile.dataset.rate = name;
  byId("rates").append(tile);
  const t = { label, kind, value, total, peakLabel, sinceLabel, hoverLabel, line, mark, picture, points: [] };
  tiles[name] = t;
  picture.addEventListener("pointermove", (e) => {
    const box = picture.getBoundingClientRect();
    const x = ((e.clientX - box.left) / box.width) * 1000;
    const near = t.points.reduce((a, b) => (!a || Math.abs(b.x - x) < Math.abs(a.x - x) ? b : a), null);
    if (!near) return;
    mark.setAttribute("x1", near.x);
    mark.setAttribute("x2", near.x);
    mark.setAttribute("visibility", "visible");
    setText(hoverLabel, `${number(near.value)} at ${clock(near.at)}`);
  });
  picture.addEventListener("pointerleave", () => {
    mark.setAttribute("visibility", "hidden");
    setText(hoverLabel, "");
  });
}

/**
 * Returns the points of one chart from the hour's samples, oldest first. x is 0 at the start of the span, and 1000 now.
 * @param {string} name @param {"level" | "count"} kind @param {number} now @param {number} span in milliseconds
 */
function pointsOf(name, kind, now, span) {
  const points = [];
  hourSamples.forEach((sample, i) => {
    const before = hourSamples[i - 1];
    const x = 1000 - ((now - sample.at) / span) * 1000;
    if (kind === "level") {
      points.push({ at: sample.at, x, value: sample[name] });
    } else if (before && sample.at > before.at) {
      const perSecond = ((sample[name] - before[name]) * 1000) / (sample.at - before.at);
      points.push({ at: sample.at, x, value: Math.max(0, perSecond) });
    }
  });
  // Without a leader, the last samples are 0 although the locks exist.
  while (isUnknown(name) && points.at(-1)?.value === 0) points.pop();
  return points;
}

/** Draws a tile's points, scaled to their peak. @param {object} tile @param {string} since the start of the span */
function drawLine(tile, since) {
  const peak = tile.points.reduce((most, p) => Math.max(most, p.value), 0);
  const peakText = hasHistory && tile.points.length ? `peak ${number(peak)}` : "peak not known";
  setText(tile.peakLabel, peakText);
  setText(tile.sinceLabel, since);
  tile.picture.setAttribute("aria-label", `${tile.label}: ${peakText} since ${since}`);
  const yOf = (p) => 98 - (95 * p.value) / (peak || 1);
  tile.line.setAttribute("points", tile.points.map((p) => `${p.x.toFixed(1)},${yOf(p).toFixed(1)}`).join(" "));
}

/** @param {string} name */
function levelNote(name) {
  if (isUnknown(name)) return "not known without the leader";
  return isIncomplete(name) ? "more may be held, in the pause" : "\u00a0";
}

// The time axis starts with the history, so that the charts of a recently started server are readable.
function drawCharts() {
  const latest = recentPolls[recentPolls.length - 1];
  const span = Math.min(hourMillis, Math.max(5 * 60000, latest.at - (hourSamples[0] ?? latest).at));
  const since = span === hourMillis ? "1 h ago" : `${Math.round(span / 60000)} min ago`;
  setText(byId("rates-span"), span === hourMillis ? "The last hour" : `The last ${Math.round(span / 60000)} minutes`);
  for (const [name] of charts) {
    const tile = tiles[name];
    const current = tile.kind === "level" ? latest[name] : rateOf(name);
    const isKnown = current !== null && current !== undefined;
    setText(tile.value, isKnown ? number(current) : "–");
    setText(tile.total, tile.kind === "level" ? levelNote(name) : `${integer.format(latest[name])} total`);
    tile.points = pointsOf(name, tile.kind, latest.at, span);
    if (isKnown) tile.points.push({ at: latest.at, x: 1000, value: current });
    drawLine(tile, since);
  }
}

/** @param {object} status */
export function showCharts(status) {
  remember(status);
  drawCharts();
}

export async function loadChartHistory() {
  const all = await load("/history?of=cluster");
  hourSamples = all.samples ?? [];
  hasHistory = !all.error;
  setText(byId("rates-about"), all.error ?? coverageText(all.coverage ?? []));
  drawCharts();
}
