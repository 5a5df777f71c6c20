// The members of the cluster, their health, and the transfer of leadership.

import { propose } from "./changes.js";
import { byId, cells, duration, few, make, millis, setText, whole } from "./text.js";

// These thresholds are those of `cluster status` and the alerts.
const slowCommitSeconds = 0.1;
const longCPUWaitSeconds = 0.02;

// diskFaults describes each value of disk_fault: the member's state, the field with its age, and the table's cell.
const diskFaults = {
  hung: { state: "disk hangs", age: "writing_seconds", cell: "hung" },
  slow: { state: "slow disk", age: "stall_seconds", cell: "slow" },
  snapshot_hung: { state: "snapshot hangs", age: "snapshot_seconds", cell: "snapshot hung" },
};

// diskWrite returns the median time of a write, unless a fault makes that misleading.
function diskWrite(h) {
  const fault = diskFaults[h.disk_fault];
  if (fault) return `${fault.cell} for ${duration(h[fault.age])}`;
  return h.write_seconds ? millis(Math.max(0.0001, h.write_seconds)) : "–";
}

// showDiskFaults names the members with a bad disk, and those of an older release, which do not report one.
function showDiskFaults(members) {
  const faults = members
    .filter((m) => diskFaults[m.health?.disk_fault])
    .map((m) => `${m.name}: ${diskFaults[m.health.disk_fault].state}.`);
  byId("disk-faults").hidden = !faults.length;
  setText(byId("disk-faults"), faults.length ? `${faults.join(" ")} Check the disk of CLUSTER_DATA_DIR there.` : "");
  const older = members.filter((m) => m.health?.silent_seconds < 2 && m.health.writing_seconds === undefined);
  byId("disks-unknown").hidden = !older.length;
  setText(
    byId("disks-unknown"),
    older.length
      ? `Unknown whether the disk hangs, because an older release does not report that: ${older.map((m) => m.name).join(", ")}`
      : "",
  );
}

// stateOf returns a member's state as text, and whether it needs an operator's attention. Members check
// each other twice a second.
function stateOf(m, selfShortOfCPU) {
  const h = m.health;
  if (!h) return [m.id ? "has not answered yet" : "not joined: start it with CLUSTER_JOIN=true", true];
  if (h.silent_seconds >= 2) return [`unreachable for ${duration(h.silent_seconds)}`, true];
  if (diskFaults[h.disk_fault]) return [diskFaults[h.disk_fault].state, true];
  if (h.disk_size && (h.disk_free < 200e6 || h.disk_free < h.disk_size / 50)) return ["disk nearly full", true];
  if (h.cpu_wait_seconds > longCPUWaitSeconds) return ["short of CPU", true]; // which also inflates the next two
  if (h.write_seconds > 0.1) return ["slow disk", true];
  if (h.round_trip_seconds > slowCommitSeconds && !selfShortOfCPU) return ["slow network", true];
  return [m.voter ? "healthy" : "catching up", false];
}

/** @param {{name: string, voter: boolean}} m @param {string} leader @param {boolean} answers */
function roleOf(m, leader, answers) {
  if (m.name === leader) return "leader";
  if (!m.voter) return "learner";
  return answers ? "follower" : "unknown";
}

/** @param {{members: object[], quorum_lost?: boolean, certificate_warnings?: string[]}} c @param {number} voters @param {number} reachable */
function leaderlessAdvice(c, voters, reachable) {
  const needed = Math.floor(voters / 2) + 1;
  if (c.quorum_lost) {
    const caution = c.certificate_warnings
      ? " But first correct the certificates above, because the other nodes may be serving without this one."
      : "";
    return `Quorum lost: ${needed} of ${voters} nodes are needed. Start the others or repair the network. If their data is gone for good, run "ticketing cluster recover".${caution}`;
  }
  if (!voters) return "It has not found its cluster yet: its log says why.";
  if (reachable < needed) {
    return `${reachable} of ${voters} nodes can be reached, and ${needed} are needed: start the others, or repair the network.`;
  }
  if (c.members.some((m) => m.health?.disk_fault === "hung")) return "A node whose disk hangs cannot vote.";
  return "An election takes a second or two.";
}

export function showCluster(c) {
  byId("cluster").hidden = !c;
  if (!c) return;

  const healthOf = (name) => c.members.find((m) => m.name === name)?.health ?? {};
  const commit = healthOf(c.leader).commit_seconds ?? 0;
  const selfShortOfCPU = healthOf(c.node).cpu_wait_seconds > longCPUWaitSeconds;
  setText(byId("cluster-about"), `${c.cluster} · this is ${c.node}${commit ? ` · commit time ${millis(commit)}` : ""}`);
  byId("slow-commits").hidden = commit <= slowCommitSeconds;
  setText(
    byId("slow-commits"),
    `Commits are slow: each grant waits ${millis(commit)} or more. See CPU wait, then disk write and round trip.`,
  );
  const voters = c.members.filter((m) => m.voter);
  const there = voters.filter((m) => m.health && m.health.silent_seconds < 2);
  byId("leaderless").hidden = Boolean(c.leader);
  setText(
    byId("leaderless"),
    `${c.node} knows no leader, so no key can be granted or released here. ${leaderlessAdvice(c, voters.length, there.length)}`,
  );
  showDiskFaults(c.members);
  byId("mismatch").hidden = !c.mismatches;
  setText(byId("mismatch"), c.mismatches ? `Settings differ between members. ${c.mismatches.join("; ")}` : "");
  byId("members").replaceChildren(
    ...c.members.map((m) => {
      const [state, ill] = stateOf(m, selfShortOfCPU);
      const h = m.health || {};
      return make(
        "tr",
        "",
        make("td", "key", m.name),
        ...cells([
          ["", roleOf(m, c.leader, there.includes(m)), ""],
          ["", state, ill ? "ill" : ""],
          ["entries behind", m.health ? whole.format(h.behind) : "–", "number"],
          ["disk write", diskWrite(h), "number"],
          [
            "disk free",
            h.disk_size
              ? `${few.format(h.disk_free / 1e9)} GB (${whole.format((100 * h.disk_free) / h.disk_size)} %)`
              : "–",
            "number",
          ],
          ["round trip", h.round_trip_seconds ? millis(h.round_trip_seconds) : "–", "number"],
          ["CPU wait", h.cpu_wait_seconds === undefined ? "–" : millis(h.cpu_wait_seconds), "number"],
          ["clients", m.client, "number"],
        ]),
      );
    }),
  );
  const others = c.leader ? there.filter((m) => m.name !== c.leader).map((m) => m.name) : [];
  byId("transfer").hidden = others.length === 0;
  if (byId("transfer-to").dataset.names !== others.join()) {
    byId("transfer-to").dataset.names = others.join();
    byId("transfer-to").replaceChildren(...others.map((name) => make("option", "", name)));
  }
}
byId("transfer-do").addEventListener("click", () => {
  const name = byId("transfer-to").value;
  propose(
    `Transfer leadership to ${name}? Clients connect there; all locks are kept.`,
    "Transfer",
    "/cluster/transfer",
    { name },
    `Leadership was transferred to ${name}.`,
  );
});
