// The dialog that confirms a change and sends it. After a success, the document gets a "serverchange" event.

import { adminToken, noLeaderText, refusalText, request } from "./api.js";
import { setContent } from "./redraw.js";
import { byId, make, setText, showUser } from "./text.js";

let change = null;
let changeToken = ""; // a token that is given for a change is never stored

// propose opens the confirmation dialog for a change. If the server answers 401 or 403, the dialog asks for
// the admin token. text is the question, and yes the label of its button. body is posted to path, and done is shown
// after a success, followed by the lines that describe returns for the answer. user, if given, is the affected user of ACCESS_FILE.
export function propose({ text, yes, path, body, done, describe = () => [], user }) {
  showUser("ask-user", user);
  change = { path, body, done, describe };
  setText(byId("ask-text"), text);
  setText(byId("ask-yes"), yes);
  setText(byId("ask-error"), "");
  byId("ask").showModal();
  byId("ask-no").focus();
}
byId("ask-no").addEventListener("click", () => byId("ask").close());
byId("ask-form").addEventListener("submit", async (e) => {
  e.preventDefault();
  changeToken = byId("ask-token").value || changeToken;
  const headers = { "Content-Type": "application/json" };
  byId("ask-yes").disabled = true;
  try {
    const answer = await request(
      change.path,
      { method: "POST", headers, body: JSON.stringify(change.body) },
      changeToken || adminToken,
    );
    const body = await answer.json();
    if (answer.ok) {
      byId("ask").close();
      notify(change.done, ...change.describe(body));
      document.dispatchEvent(new Event("serverchange"));
      return;
    }
    setText(byId("ask-error"), body.not_leader ? `Nothing was changed: ${noLeaderText(body)}.` : refusalText(body));
    if (answer.status === 401 || answer.status === 403) {
      changeToken = "";
      byId("ask-token").value = "";
      byId("ask-token-label").hidden = false;
      byId("ask-token").focus();
    }
  } catch {
    setText(byId("ask-error"), "no answer: it is not known whether the change was made");
  } finally {
    byId("ask-yes").disabled = false;
  }
});

/** Shows a message at the bottom of the window, wherever the page is scrolled to. @param {...string} lines none hides it */
export function notify(...lines) {
  setContent(byId("notice-text"), ...lines.map((line) => make("p", "", line)));
  byId("notice").hidden = lines.length === 0;
}
byId("notice-close").addEventListener("click", () => notify());
