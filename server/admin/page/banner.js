// The cluster's name and the node's state at the top of the page.

import { byId, duration, setText } from "./text.js";

export function setState(name, text) {
  setText(byId("state"), text || name);
  byId("state").className = `state ${name}`;
  const title = { leaderless: text, locked: "sign in" }[name] ?? name;
  const cluster = byId("cluster-name").textContent;
  document.title = [cluster, name !== "ready" && title, "Ticketing"].filter(Boolean).join(" – ");
}

/** @param {object} status of this node @param {{verdict: string, findings: {code: string}[]}} health */
export function showBanner(status, health) {
  setText(byId("cluster-name"), status.cluster?.cluster ?? "");
  const has = (code) => health.findings.some((f) => f.code === code);
  if (status.ready && (status.paused_until || has("paused"))) {
    setState("paused"); // the finding below says why, and until when
  } else if (status.draining) {
    setState("draining");
  } else if (has("quorum_lost")) {
    setState("leaderless", "quorum lost");
  } else if (has("no_cluster")) {
    setState("leaderless", "no cluster yet");
  } else if (has("no_leader")) {
    setState("leaderless", "no leader");
  } else if (!status.ready) {
    setState("unready", "not ready");
  } else if (has("limit_reached")) {
    setState("refusing", "limit reached");
  } else if (health.verdict === "critical") {
    setState("critical", "not serving");
  } else if (health.verdict === "warning") {
    setState("warning", "needs attention");
  } else {
    setState("ready");
  }
  setText(byId("about"), `${status.version} · up ${duration(status.uptime_seconds)}`);
}
