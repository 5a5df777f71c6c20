// The entry of the admin dashboard. While the page is visible, it polls /status for the verdict, and after each answer
// has the other sections redraw themselves. The poll does not wait for them, because a faulty leader delays them.

import { adminToken, load, refusalText, request, signIn, storeToken } from "./api.js";
import { setState, showBanner } from "./banner.js";
import { loadChartHistory, pollMillis, showCharts, stepMillis } from "./charts.js";
import { showCluster } from "./cluster.js";
import { revealConnections, showConnections } from "./connections.js";
import { openKey, showDetail, showPanel } from "./detail.js";
import { showFooter } from "./footer.js";
import { showHealth, withdrawHealth } from "./health.js";
import { showTop } from "./history.js";
import { searchKeys } from "./keys.js";
import { showLimits } from "./limits.js";
import { showOverview } from "./overview.js";
import { markCurrent, markStale, setSource, sourceSuffix } from "./source.js";
import { byId } from "./text.js";

// An answer counts as current for this long: the pause between two polls, and the time that a node in trouble needs.
const currentMillis = 3 * pollMillis;

// An unreachable node delays the history requests, so nothing awaits them. A new or lost leader outdates their answers.
let historyAsked = -Infinity;
let historySource = "";
function maybeRefreshHistory() {
  if (performance.now() - historyAsked < stepMillis && historySource === sourceSuffix) return;
  historySource = sourceSuffix;
  historyAsked = performance.now();
  showTop(openKey).catch(() => {});
  loadChartHistory().catch(() => {});
}

/** @param {object} figures the leader's status, or else this node's */
function showFigures(figures) {
  showCharts(figures);
  maybeRefreshHistory();
  showLimits(figures);
  const connectionLimits = [...figures.gauges.filter((g) => g.name === "connections"), ...(figures.user_limits ?? [])];
  if (connectionLimits.some((g) => !g.open && g.limit > 0)) revealConnections();
}

/** @type {{leader: string | undefined, began: Date} | null} the refresh in flight */
let refreshing = null;

/** Redraws all that comes from the leader. A refresh in flight goes on, unless the leader has changed. @param {object} status of this node */
async function refreshSections(status) {
  const leader = status.cluster?.leader;
  if (refreshing && refreshing.leader === leader) {
    const isLate = Date.now() - refreshing.began >= currentMillis - pollMillis;
    if (isLate)
      withdrawFigures(leader ? `The leader ${leader} has not answered yet` : "This node has not listed its locks yet");
    return;
  }
  const refresh = { leader, began: new Date() };
  refreshing = refresh;
  try {
    const ofLeader = leader && !status.cluster.serving ? await load("/status?of=leader") : status;
    if (refreshing !== refresh) return;
    const figures = ofLeader.error ? status : ofLeader;
    setSource(figures, !ofLeader.error);
    showFigures(figures);
    await Promise.all([searchKeys(true), showDetail(true), showConnections()]);
    if (refreshing === refresh) markCurrent(refresh.began);
  } finally {
    if (refreshing === refresh) refreshing = null;
  }
}

/** "No trouble" is a verdict too, so it goes. Other figures stay, marked as old. @param {string} cause */
function withdrawFigures(cause) {
  markStale(cause);
  if (byId("problems-table").hidden) showOverview(undefined, "Not known without a current answer.");
}

let nodeName = location.host; // in a cluster, the member's name once it has answered

function withdrawVerdict() {
  const cause = document.hidden ? "page is not updated while it is hidden" : `node (${nodeName}) does not answer`;
  refreshing = null;
  setState(document.hidden ? "idle" : "unreachable");
  withdrawHealth(`this ${cause}`);
  showCluster(undefined, []);
  byId("own-figures").hidden = true;
  withdrawFigures(`This ${cause}`);
}

let verdictExpiry = 0;
let timer = 0;
let asking = false;
async function poll() {
  clearTimeout(timer);
  if (asking || document.hidden) return;
  asking = true;
  try {
    const token = adminToken;
    const answer = await request("/status");
    if (token !== adminToken) return; // the token has changed since the request was sent
    const needsSignIn = answer.status === 401;
    if (answer.ok || needsSignIn) storeToken(answer.ok ? token : "");
    byId("logout").hidden = !token || needsSignIn;
    byId("login").hidden = !needsSignIn;
    document.querySelector("main").hidden = needsSignIn;
    showFooter(needsSignIn || token !== "");
    if (needsSignIn) {
      clearTimeout(verdictExpiry);
      return setState("locked", refusalText(await answer.json()));
    }
    if (!answer.ok) throw new Error(answer.statusText);
    const status = await answer.json();
    nodeName = status.cluster?.node ?? location.host;
    clearTimeout(verdictExpiry);
    verdictExpiry = setTimeout(withdrawVerdict, currentMillis);
    showHealth(status.health);
    showBanner(status, status.health);
    showCluster(status.cluster, status.health.members);
    refreshSections(status);
  } catch {
    withdrawVerdict();
  } finally {
    asking = false;
    timer = setTimeout(poll, pollMillis);
  }
}
byId("login").addEventListener("submit", (e) => {
  e.preventDefault();
  signIn(byId("login-token").value);
  byId("login-token").value = "";
  poll();
});
byId("logout").addEventListener("click", () => {
  signIn("");
  storeToken("");
  location.reload(); // also discards the data that the page has loaded
});

document.addEventListener("visibilitychange", poll);
document.addEventListener("serverchange", poll);
showPanel();
poll();
