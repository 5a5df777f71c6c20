// Which node the figures on the page come from, and what it cannot know.

// sourceSuffix ends a caption. It names the leader, if the figures are not this node's.
export let sourceSuffix = "";

// Only a serving leader knows the locks. Any other node of a cluster reports 0 for them.
let knowsLocks = true;

/** @param {object} status of this node @param {object} leaderStatus the status that has the figures */
export function setSource(status, leaderStatus) {
  knowsLocks = !leaderStatus.cluster || leaderStatus.cluster.serving;
  sourceSuffix =
    leaderStatus.cluster?.node === status.cluster?.node ? "" : ` on the leader ${leaderStatus.cluster.node}`;
}

/** @param {string} name of a gauge */
export const isUnknown = (name) => !knowsLocks && ["keys", "waiters", "waiters_per_key"].includes(name);
