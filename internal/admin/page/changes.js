// The dialog that confirms a change and sends it. After a success, the document gets a "serverchange" event.

import { adminToken, request } from "./api.js";
import { byId, setText, showUser } from "./text.js";

let change = null;
let changeToken = ""; // a token that is given for a change is never stored

// propose opens the confirmation dialog for a change. If the server answers 401 or 403, the dialog asks for
// the admin token. text is the question, and yes the label of its button. body is posted to path, and done is shown
// after a success. user, if given, is the affected user of ACCESS_FILE.
export function propose({ text, yes, path, body, done, user }) {
  showUser("ask-user", user);
  change = { path, body, done };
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
    if (answer.ok) {
      byId("ask").close();
      notify(change.done);
      document.dispatchEvent(new Event("serverchange"));
      return;
    }
    setText(byId("ask-error"), (await answer.json()).error);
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

export function notify(text) {
  setText(byId("notice"), text);
  byId("notice").hidden = !text;
}
