// The verdict of `ticketing health` and its findings. The server judges; this page has no rules of its own.

import { byId, make, printable, setText } from "./text.js";

// Behind a load balancer, an older node may answer this page's requests.
const noVerdict = { verdict: "unknown", summary: "an older release has answered", findings: [], members: [] };

/** @param {{health?: object}} status */
export const healthOf = (status) => status.health ?? noVerdict;

/** @param {{verdict: string, summary: string, findings: {severity: string, text: string}[]}} health */
export function showHealth(health) {
  byId("health").hidden = false;
  byId("verdict").className = `level-${health.verdict}`;
  setText(byId("verdict"), `${health.verdict.toUpperCase()}: ${printable(health.summary)}`);

  // The items stay in place, so that a selection of their text survives a poll.
  const list = byId("findings");
  while (list.children.length > health.findings.length) list.lastChild.remove();
  while (list.children.length < health.findings.length) list.append(make("li", ""));
  for (const [i, finding] of health.findings.entries()) {
    list.children[i].className = `notice level-${finding.severity}`;
    setText(list.children[i], printable(finding.text));
  }
}
