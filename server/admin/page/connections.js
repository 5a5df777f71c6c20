// The list of connections, and the names and hosts that have most.

import { newLoader } from "./api.js";
import { propose } from "./changes.js";
import { replaceRows } from "./redraw.js";
import { sourceSuffix } from "./source.js";
import {
  button,
  byId,
  cells,
  clientName,
  duration,
  fillTable,
  integer,
  keyText,
  make,
  printable,
  setText,
  showLeftOut,
  userCell,
} from "./text.js";

const loadConnections = newLoader();

export async function showConnections() {
  if (!byId("connections-details").open) return;
  const all = await loadConnections("/connections?limit=50");
  if (!all) return;
  showLeftOut("more-connections", all.error ? 0 : all.open - all.connections.length, "connection");
  byId("most").hidden = !all.top_names;
  replaceRows(
    "top-names",
    (all.top_names ?? []).map((g) =>
      make(
        "tr",
        "",
        make("td", "", printable(g.name ?? "(no name)")),
        userCell(g.user),
        make("td", "number", integer.format(g.connections)),
      ),
    ),
  );
  fillTable(
    "top-hosts",
    (all.top_hosts ?? []).map((g) => [g.host, integer.format(g.connections)]),
  );
  if (all.error) {
    setText(byId("connections-about"), all.error);
    byId("connections").replaceChildren();
    return;
  }
  setText(
    byId("connections-about"),
    integer.format(all.open) +
      (all.not_leader ? " on this member only, which knows no leader" : sourceSuffix) +
      (all.open > 1 ? "; those that wait come first" : "") +
      (all.old_secret ? `; ${integer.format(all.old_secret)} with an old secret` : ""),
  );
  replaceRows(
    "connections",
    all.connections.map((c) => {
      const more = c.awaits - c.awaited.length;
      const end = button("", "Close…", `${c.number} ${c.address}`, () =>
        propose({
          text: `Close the connection of ${clientName(c.client_name, c)}? It leaves all queues. The locks that it holds stay until their leases expire.`,
          yes: "Close it",
          action: `close the connection of ${clientName(c.client_name, c)}`,
          path: "/connections/end",
          body: { number: c.number, address: c.address },
          done: `The connection of ${clientName(c.client_name, c)} is closed.`,
          user: c.user,
        }),
      );
      end.setAttribute("aria-label", `Close the connection of ${clientName(c.client_name, c)}`);
      return make(
        "tr",
        "",
        make("td", "", clientName(c.client_name, c) + (c.old_secret ? " (old secret)" : "")),
        userCell(c.user),
        ...cells([
          ["connected for", duration(c.age_seconds), "number"],
          ["unread bytes", integer.format(c.unread_bytes), "number"],
          [
            c.awaits ? "waits for" : "",
            c.awaited.map(keyText).join(", ") + (more > 0 ? ` and ${integer.format(more)} more` : ""),
            "key",
          ],
          ["", end, "number"],
        ]),
      );
    }),
  );
}

// The list opens by itself when the limit is first reached, and stays closed if the user closes it.
let connectionsRevealed = false;
export function revealConnections() {
  if (!connectionsRevealed) byId("connections-details").open = true;
  connectionsRevealed = true;
}
byId("connections-details").addEventListener("toggle", () => showConnections().catch(() => {}));
