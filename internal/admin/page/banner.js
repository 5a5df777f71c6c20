// The node's state at the top of the page, and the warnings about it.

import { byId, duration, printable, setText } from "./text.js";

export function setState(name, text) {
  setText(byId("state"), text || name);
  byId("state").className = `state ${name}`;
  document.body.classList.toggle("stale", name === "unreachable");
  const title = name === "leaderless" ? text : name;
  document.title = name === "ready" ? "Ticketing" : `${title} – Ticketing`;
}

/** @param {{leader: string, quorum_lost?: boolean} | undefined} cluster */
function noLeaderText(cluster) {
  if (!cluster || cluster.leader) return "";
  return cluster.quorum_lost ? "quorum lost" : "no leader";
}

/** @param {object} status of this node @param {object[]} reached the gauges that refuse work */
export function showBanner(status, reached) {
  const noLeader = noLeaderText(status.cluster);
  if (status.ready && status.paused_until) {
    const until = new Date(status.paused_until);
    const left = (until - new Date(status.started)) / 1000 - status.uptime_seconds; // uses the server's clock
    setState(
      "paused",
      `no key is granted until ${until.toLocaleTimeString()} (${duration(left)} left), after a crash or recovery`,
    );
  } else if (status.ready && reached.length) {
    setState("refusing", "limit reached");
  } else if (status.ready) {
    setState("ready", noLeader);
  } else if (status.draining) {
    setState("draining");
  } else if (!noLeader && status.cluster?.members.some((m) => m.name === status.cluster.node && m.health?.disk_fault)) {
    setState("unready", "not ready: bad disk");
  } else {
    setState(noLeader ? "leaderless" : "starting", noLeader);
  }
  byId("pause").hidden = !(status.ready && status.paused_until);
  const stale = status.cluster?.members.length
    ? status.cluster.members
    : [{ name: "this node", reload_error: status.reload_error }];
  const failures = stale.filter((m) => m.reload_error).map((m) => `${m.name}: ${printable(m.reload_error)}`);
  byId("reload-failed").hidden = !failures.length;
  setText(
    byId("reload-failed"),
    failures.length
      ? `A reload failed, so previous secrets, rules or certificates are still in use. ${failures.join(" · ")}`
      : "",
  );
  const certificates = (status.cluster ?? status).certificate_warnings ?? [];
  byId("certificates").hidden = !certificates.length;
  setText(byId("certificates"), certificates.map(printable).join(" · "));
  setText(byId("about"), `${status.version} · up ${duration(status.uptime_seconds)}`);
}
