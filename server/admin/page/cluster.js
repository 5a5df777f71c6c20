// The members of the cluster, their health, and the transfer of leadership.

import { propose } from "./changes.js";
import { replaceRows } from "./redraw.js";
import { byId, cells, duration, integer, make, millis, oneDecimal, setText } from "./text.js";

// diskFaults describes each value of disk_fault: the field with its age, and the table's cell.
const diskFaults = {
  hung: { age: "writing_seconds", cell: "hung" },
  slow: { age: "stall_seconds", cell: "slow" },
  snapshot_hung: { age: "snapshot_seconds", cell: "snapshot hung" },
};

const silentSeconds = 2; // as in server/health: after this, a member's last figures are not shown

// diskWrite returns the median time of a write, unless a fault makes that misleading.
function diskWrite(h) {
  const fault = diskFaults[h.disk_fault];
  if (fault) return `${fault.cell} for ${duration(h[fault.age])}`;
  return h.write_seconds ? millis(Math.max(0.0001, h.write_seconds)) : "–";
}

/** @param {object | undefined} c the cluster's status @param {object[]} judged the members in its verdict */
export function showCluster(c, judged) {
  byId("cluster").hidden = !c;
  if (!c) return;

  const commit = c.members.find((m) => m.name === c.leader)?.health?.commit_seconds;
  setText(byId("cluster-about"), `${c.cluster} · this is ${c.node}${commit ? ` · commit time ${millis(commit)}` : ""}`);
  replaceRows(
    "members",
    c.members.map((m) => {
      const { role = "unknown", state = "unknown", severity } = judged.find((j) => j.name === m.name) ?? {};
      const ill = severity === "warning" || severity === "critical";
      const isSilent = m.health?.silent_seconds >= silentSeconds;
      const silence = isSilent ? `, silent for ${duration(m.health.silent_seconds)}` : "";
      const h = isSilent ? {} : (m.health ?? {});
      return make(
        "tr",
        "",
        make("td", "key", m.name),
        ...cells([
          ["", role, ""],
          ["", state + silence, ill ? "ill" : ""],
          ["entries behind", h.behind === undefined ? "–" : integer.format(h.behind), "number"],
          ["disk write", diskWrite(h), "number"],
          [
            "disk free",
            h.disk_size
              ? `${oneDecimal.format(h.disk_free / 1e9)} GB (${integer.format((100 * h.disk_free) / h.disk_size)} %)`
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
  const others = c.leader ? judged.filter((m) => m.role === "follower").map((m) => m.name) : [];
  byId("transfer").hidden = others.length === 0;
  if (byId("transfer-to").dataset.names !== others.join()) {
    byId("transfer-to").dataset.names = others.join();
    byId("transfer-to").replaceChildren(...others.map((name) => make("option", "", name)));
  }
}
byId("transfer-do").addEventListener("click", () => {
  const name = byId("transfer-to").value;
  propose({
    text: `Transfer leadership to ${name}? Clients connect there; all locks are kept.`,
    yes: "Transfer",
    action: `transfer leadership to ${name}`,
    path: "/cluster/transfer",
    body: { name },
    done: `Leadership was transferred to ${name}.`,
  });
});
