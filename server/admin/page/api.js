// Requests to the admin API, and the token that they carry.

// adminToken survives a reload in sessionStorage, which only this tab and this origin
// can read. A cookie would go to every port of the host, and localStorage would outlive the tab.
export let adminToken = "";
const tokenItem = `token${location.pathname}`; // one proxy may serve several servers
try {
  adminToken = sessionStorage.getItem(tokenItem) ?? "";
} catch {
  /* storage is blocked */
}

/** @param {string} token to try; empty: none */
export function signIn(token) {
  adminToken = token;
}

/** @param {string} token that the server has accepted; empty: forget it */
export function storeToken(token) {
  try {
    if (token) sessionStorage.setItem(tokenItem, token);
    else sessionStorage.removeItem(tokenItem);
  } catch {
    /* storage is blocked, so a reload asks again */
  }
}

// Paths are relative to the page, which a proxy may serve under a prefix.
export const request = (path, options, token = adminToken) =>
  fetch(`.${path}`, {
    cache: "no-store",
    signal: AbortSignal.timeout(10000),
    ...options,
    headers: {
      ...options?.headers,
      // fetch sends each character as one byte, so pass the token's UTF-8 bytes.
      ...(token && { Authorization: `Bearer ${String.fromCharCode(...new TextEncoder().encode(token))}` }),
    },
  });

/** Leaves out the advice that is for commands. @param {{error?: string}} refusal */
export const refusalText = ({ error = "the request was refused" }) => error.replace(/: pass a readable .*/, "");

/** @param {{leader?: string}} refusal one with not_leader */
export const noLeaderText = ({ leader }) =>
  leader ? `the leader ${leader} does not serve yet` : "this node knows no leader";

/**
 * Returns the body of an answer. After any failure it has `error`, which a section shows in place of its content.
 * @param {string} path
 */
export async function load(path) {
  try {
    const answer = await request(path);
    if (answer.ok) return await answer.json();
    const body = await answer.json().catch(() => ({}));
    if (body.not_leader) return { error: `Not known: ${noLeaderText(body)}.` };
    if (body.leader) return { error: `Not known: the leader ${body.leader} does not answer.` };
    return { error: `Not loaded: ${body.error ?? `the answer has status ${answer.status}`}` };
  } catch {
    return { error: "Not loaded: no answer" };
  }
}

/** Returns a load for one section. It returns null after a later call, so that a slow answer replaces no newer one. */
export function newLoader() {
  let latest = 0;
  return async (/** @type {string} */ path) => {
    const call = ++latest;
    const body = await load(path);
    return call === latest ? body : null;
  };
}
