// Which node the figures on the page come from, what it cannot know, and whether they are current.

import { byId, clock, setText } from "./text.js";

// sourceSuffix ends a caption. In a cluster, it names the node that the figures are from.
export let sourceSuffix = "";

// Only a serving leader knows the locks. Any other node of a cluster reports 0 for them.
let knowsLocks = true;
let isPaused = false;
let shownSince = null; // when the figures were asked for; null before the first

/** Says why a member has no figures of a serving leader. @param {{node: string, leader?: string}} cluster @param {boolean} answered */
function whyNoLeader({ node, leader }, answered) {
  if (!leader) return `${node} knows no leader`;
  return answered ? `The leader ${leader} does not serve yet` : `The leader ${leader} does not answer`;
}

/** @param {object} figures the status that has them @param {boolean} answered the leader has, if it was asked */
export function setSource({ cluster, paused_until: pausedUntil }, answered) {
  isPaused = Boolean(pausedUntil || cluster?.pause_seconds);
  knowsLocks = !cluster || cluster.serving;
  sourceSuffix = "";
  if (cluster) sourceSuffix = knowsLocks ? ` on the leader ${cluster.node}` : ` on ${cluster.node} alone`;
  for (const caption of document.querySelectorAll(".source")) setText(caption, sourceSuffix);
  byId("own-figures").hidden = knowsLocks;
  if (knowsLocks) return;
  setText(
    byId("own-figures"),
    `${whyNoLeader(cluster, answered)}, so the cluster's locks are not known. The figures below are those of ${cluster.node} alone.`,
  );
}

/** @param {string} name of a gauge */
export const isUnknown = (name) => !knowsLocks && ["keys", "waiters", "waiters_per_key"].includes(name);

/** In the pause, the server may have forgotten held keys. @param {string} name of a gauge */
export const isIncomplete = (name) => isPaused && name === "keys";

/** @param {Date} asked when the figures that are now shown were asked for */
export function markCurrent(asked) {
  shownSince = asked;
  document.body.classList.remove("stale");
  byId("old-figures").hidden = true;
}

/** @param {string} cause */
export function markStale(cause) {
  document.body.classList.add("stale");
  byId("old-figures").hidden = false;
  const age = shownSince ? `, so the figures below are old: they are from ${clock(shownSince)}` : "";
  setText(byId("old-figures"), `${cause}${age}.`);
}
