// The verdict of `ticketing health` and its findings. The server judges; this page has no rules of its own.

import { byId, counted, make, printable, setText } from "./text.js";

// Behind a load balancer, an older node may answer this page's requests.
const noVerdict = { verdict: "unknown", summary: "an older release has answered", findings: [], members: [] };

/** @param {{health?: object}} status */
export const healthOf = (status) => status.health ?? noVerdict;

/** Shows the parts of a finding between backticks as code. @param {HTMLElement} item @param {string} text */
function setFinding(item, text) {
  const parts = text.split(/`([^`]+)`/);
  if (item.textContent === parts.join("")) return;
  item.replaceChildren(...parts.map((part, i) => (i % 2 ? make("code", "", part) : part)));
}

// The details open and close only when the verdict changes, so that the reader's own click lasts.
let lastVerdict = "ok";

/** @param {{verdict: string, summary: string, findings: {severity: string, text: string}[]}} health */
export function showHealth(health) {
  if (health.verdict !== lastVerdict && health !== noVerdict) {
    byId("health-details").open = health.verdict !== "ok";
    lastVerdict = health.verdict;
  }
  const notes = health.verdict === "ok" ? health.findings.length : 0;
  setText(byId("health-about"), notes ? counted(notes, "note") : "");
  byId("health").hidden = false;
  byId("verdict").className = `level-${health.verdict}`;
  setText(byId("verdict"), `${health.verdict.toUpperCase()}: ${printable(health.summary)}`);

  // The items stay in place, so that a selection of their text survives a poll.
  const list = byId("findings");
  while (list.children.length > health.findings.length) list.lastChild.remove();
  while (list.children.length < health.findings.length) list.append(make("li", ""));
  for (const [i, finding] of health.findings.entries()) {
    list.children[i].className = `notice level-${finding.severity}`;
    setFinding(list.children[i], printable(finding.text));
  }
}
