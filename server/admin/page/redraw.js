// Redraws in place. A poll changes only the words that differ, so that selected text stays selected, and the focus stays
// where it is.

/** @param {Text} node @param {string} text */
function patchText(node, text) {
  if (node.data === text) return;
  const before = node.data.split(/( )/);
  const after = text.split(/( )/);
  let start = 0;
  while (before.length && before[0] === after[0]) {
    start += before.shift().length;
    after.shift();
  }
  while (before.length && before.at(-1) === after.at(-1)) {
    before.pop();
    after.pop();
  }
  node.replaceData(start, before.join("").length, after.join(""));
}

/** Makes the shown node equal to a new one. @param {Node} shown @param {Node} wanted */
function patchNode(shown, wanted) {
  if (shown.nodeName !== wanted.nodeName) return shown.replaceWith(wanted);
  if (shown instanceof Text) return patchText(shown, wanted.data);
  for (const name of shown.getAttributeNames()) if (!wanted.hasAttribute(name)) shown.removeAttribute(name);
  for (const { name, value } of wanted.attributes) {
    if (shown.getAttribute(name) === value) continue;
    // The Content-Security-Policy forbids setting a style as an attribute.
    if (name === "style") shown.style.cssText = value;
    else shown.setAttribute(name, value);
  }
  shown.onclick = wanted.onclick;
  setContent(shown, ...wanted.childNodes);
}

/** @param {HTMLElement} e @param {...(Node | string)} children */
export function setContent(e, ...children) {
  while (e.childNodes.length > children.length) e.lastChild.remove();
  for (const [i, child] of children.entries()) {
    const node = typeof child === "string" ? new Text(child) : child;
    if (e.childNodes[i]) patchNode(e.childNodes[i], node);
    else e.append(node);
  }
}

/** Says what a row is about, if neither its button's value nor its first cell does. @param {string} subject @param {HTMLElement} row */
export const withSubject = (subject, row) => Object.assign(row, { subject });

/** @param {HTMLElement & {subject?: string}} row */
const subjectOf = (row) => row.subject ?? row.querySelector("button")?.value ?? row.firstChild?.textContent;

/** Moving a row would drop its focus or selection. @param {HTMLElement} row */
const isInUse = (row) => row.contains(document.activeElement) || getSelection().containsNode(row, true);

/**
 * Puts the rows into the list in their order. Each child of the list must be one of the rows.
 *
 * Invariant of the loop: the rows that it has handled are all before the cursor, and in their final order. So a row that
 * is inserted at the cursor follows them, and is handled too. When no row is left, the list is in order.
 *
 * A row that is in use is not moved if it is already after the cursor: the cursor jumps over it instead. The rows that
 * the jump passes are then before the cursor, but not handled. Each is moved to the cursor when its turn comes.
 * @param {HTMLElement} list @param {HTMLElement[]} rows
 */
function putInOrder(list, rows) {
  let cursor = list.firstChild; // null is the end of the list
  for (const row of rows) {
    const isAfterCursor = row.isConnected && cursor?.compareDocumentPosition(row) === Node.DOCUMENT_POSITION_FOLLOWING;
    const stays = row === cursor || (isAfterCursor && isInUse(row));
    if (stays) cursor = row.nextSibling;
    else list.insertBefore(row, cursor);
  }
}

/**
 * Shows new rows. A row keeps its element while its subject is listed, so that a selection or the focus never passes to
 * another key or holder.
 * @param {string} id @param {HTMLElement[]} rows
 */
export function replaceRows(id, rows) {
  const list = document.getElementById(id);
  const focused = list.contains(document.activeElement) ? document.activeElement : null;
  const unused = new Map();
  for (const row of list.children) unused.set(subjectOf(row), [...(unused.get(subjectOf(row)) ?? []), row]);
  const patched = rows.map((row) => {
    const shown = unused.get(subjectOf(row))?.shift();
    if (shown) patchNode(shown, row);
    return shown ?? row;
  });
  for (const row of [...unused.values()].flat()) row.remove();
  putInOrder(list, patched);
  if (focused && focused !== document.activeElement) {
    list.tabIndex = -1; // if the row is gone, the keyboard goes on from its list
    (focused.isConnected ? focused : list).focus({ preventScroll: true });
  }
}
