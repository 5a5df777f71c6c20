// The verdict of `ticketing health` and its findings. The server judges; this page has no rules of its own.

import { setContent } from "./redraw.js";
import { byId, counted, dayAndTime, make, printable, setText } from "./text.js";

// A time that is a word of its own, in RFC 3339.
const serverTime = /(?<=^| )\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:Z|[+-]\d\d:\d\d)(?=[,:;.)]?(?: |$))/g;

/** Writes the times in a sentence of the server as all others on the page. @param {string} text */
const withLocalTimes = (text) => printable(text).replace(serverTime, (time) => dayAndTime(time));

/** Shows the parts of a finding between backticks as code. @param {{severity: string, text: string}} finding */
function findingItem({ severity, text }) {
  const parts = withLocalTimes(text).split(/`([^`]+)`/);
  return make("li", `notice level-${severity}`, ...parts.map((part, i) => (i % 2 ? make("code", "", part) : part)));
}

// The details open and close only when the verdict changes, so that the reader's own click lasts.
let lastVerdict = "ok";

/** @param {{verdict: string, summary: string, findings: {severity: string, text: string}[]}} health */
export function showHealth(health) {
  if (health.verdict !== lastVerdict) {
    byId("health-details").open = health.verdict !== "ok";
    lastVerdict = health.verdict;
  }
  const notes = health.verdict === "ok" ? health.findings.length : 0;
  setText(byId("health-about"), notes ? counted(notes, "note") : "");
  byId("health").hidden = false;
  byId("verdict").className = `level-${health.verdict}`;
  setText(byId("verdict"), `${health.verdict.toUpperCase()}: ${withLocalTimes(health.summary)}`);
  setContent(byId("findings"), ...health.findings.map(findingItem));
}

/** @param {string} cause why there is no verdict */
export const withdrawHealth = (cause) => showHealth({ verdict: "unknown", summary: cause, findings: [] });
