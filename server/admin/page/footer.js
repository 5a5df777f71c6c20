// The footer's links. A link cannot carry the admin token, so where a node requires one, buttons take their place, and
// show the page in a dialog.

import { request } from "./api.js";
import { byId, setText } from "./text.js";

setText(byId("time-zone"), `Times are in ${new Intl.DateTimeFormat().resolvedOptions().timeZone}`);

/** @param {boolean} needsToken */
export function showFooter(needsToken) {
  for (const link of document.querySelectorAll("footer .without-token")) link.hidden = needsToken;
  for (const opener of document.querySelectorAll("footer button")) opener.hidden = !needsToken;
}

/** @param {string} path */
async function pageText(path) {
  if (path === "debug/pprof/") {
    const url = new URL(`${path}profile?seconds=10`, location.href);
    return `A browser cannot send the token for a profile. Fetch one with curl, and the token's file:\n\ncurl -H "Authorization: Bearer $(cat TOKEN_FILE)" -o cpu.pprof '${url}'`;
  }
  try {
    return await (await request(`/${path}`)).text();
  } catch {
    return "Not loaded: no answer";
  }
}

for (const opener of document.querySelectorAll("footer button")) {
  opener.addEventListener("click", async () => {
    setText(byId("raw-title"), `/${opener.value}`);
    setText(byId("raw-text"), "Not loaded yet.");
    byId("raw").showModal();
    const text = await pageText(opener.value);
    if (byId("raw-title").textContent === `/${opener.value}`) byId("raw-text").textContent = text;
  });
}
byId("raw-close").addEventListener("click", () => byId("raw").close());
