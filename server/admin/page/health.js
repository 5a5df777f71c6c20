// The verdict of `ticketing health` and its findings. The server judges; this page has no rules of its own.

import { setContent } from "./redraw.js";
import { byId, counted, make, printable, setText } from "./text.js";

/** Shows the parts of a finding between backticks as code. @param {{severity: string, text: string}} finding */
function findingItem({ severity, text }) {
  const parts = printable(text).split(/`([^`]+)`/);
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
  setText(byId("verdict"), `${health.verdict.toUpperCase()}: ${printable(health.summary)}`);
  setContent(byId("findings"), ...health.findings.map(findingItem));
}

/** @param {string} cause why there is no verdict */
export const withdrawHealth = (cause) => showHealth({ verdict: "unknown", summary: cause, findings: [] });
