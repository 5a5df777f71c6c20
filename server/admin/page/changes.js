// The dialog that confirms a change and sends it. After a success, the document gets a "serverchange" event.

import { adminToken, noLeaderText, refusalText, request } from "./api.js";
import { setContent } from "./redraw.js";
import { byId, make, setText, showUser } from "./text.js";

/**
 * text is the question, yes the label of its button, and action names the change, as in "free the key a". body is posted
 * to path, and done is shown after a success, followed by the lines that describe returns for the answer. user, if given,
 * is the affected user of ACCESS_FILE.
 * @typedef {{text: string, yes: string, action: string, path: string, body: object, done: string,
 *   describe?: (answer: object) => string[], user?: string}} Change
 */

/** @type {Change | null} */
let proposed = null;
let isInFlight = false;

/** Opens the confirmation dialog. If the server answers 401 or 403, the dialog asks for the admin token. @param {Change} change */
export function propose(change) {
  if (isInFlight) return;
  proposed = change;
  forgetChangeToken();
  showUser("ask-user", change.user);
  setText(byId("ask-text"), change.text);
  setText(byId("ask-yes"), change.yes);
  setText(byId("ask-error"), "");
  byId("ask").showModal();
  byId("ask-no").focus();
}

// A token that is given for a change is only in its field.
function forgetChangeToken() {
  byId("ask-token").value = "";
  byId("ask-token-label").hidden = true;
}

/** A request cannot be taken back, so its dialog stays open until it is answered. @param {Change | null} change */
function setInFlight(change) {
  isInFlight = change !== null;
  for (const id of ["ask-yes", "ask-no", "ask-token"]) byId(id).disabled = isInFlight;
  byId("ask").setAttribute("closedby", isInFlight ? "none" : "closerequest");
  byId("ask-progress").hidden = !isInFlight;
  setText(byId("ask-progress"), change ? `Waiting for the answer to the request to ${change.action}…` : "");
}

/** Returns the answer's status and body, or null if none came. @param {Change} change */
async function sendChange(change) {
  const options = {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify(change.body),
  };
  try {
    const answer = await request(change.path, options, byId("ask-token").value || adminToken);
    return { status: answer.status, body: await answer.json() };
  } catch {
    return null;
  }
}

/** @param {Change} change @param {object | undefined} refusal undefined without an answer */
function failureText(change, refusal) {
  if (!refusal || refusal.unknown)
    return `No answer to the request to ${change.action}: it is not known whether the change was made.`;
  if (refusal.not_leader) return `Nothing was changed: ${noLeaderText(refusal)}.`;
  return refusalText(refusal).replace(/^nothing/, "Nothing");
}

byId("ask-no").addEventListener("click", () => byId("ask").close());
byId("ask").addEventListener("close", () => {
  if (byId("ask").open) return; // the event comes late, and the next change has been proposed
  if (isInFlight)
    byId("ask").showModal(); // not every browser knows closedby
  else forgetChangeToken();
});
byId("ask-form").addEventListener("submit", async (e) => {
  e.preventDefault();
  if (isInFlight) return;
  const change = proposed;
  setText(byId("ask-error"), "");
  setInFlight(change);
  const answer = await sendChange(change);
  setInFlight(null);
  if (answer?.status === 200) {
    byId("ask").close();
    notify(change.done, ...(change.describe?.(answer.body) ?? []));
    document.dispatchEvent(new Event("serverchange"));
    return;
  }
  setText(byId("ask-error"), failureText(change, answer?.body));
  byId("ask-no").focus();
  if (answer?.status === 401 || answer?.status === 403) {
    byId("ask-token").value = "";
    byId("ask-token-label").hidden = false;
    byId("ask-token").focus();
  }
});

/** Shows a message at the bottom of the window, wherever the page is scrolled to. @param {...string} lines none hides it */
export function notify(...lines) {
  setContent(byId("notice-text"), ...lines.map((line) => make("p", "", line)));
  byId("notice").hidden = lines.length === 0;
}
byId("notice-close").addEventListener("click", () => notify());
