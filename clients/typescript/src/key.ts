/** Escapes arbitrary text into a valid key (docs/reference/client-rules.md §10). */
import { createHash } from "node:crypto";

import { MAX_KEY } from "./codec.js";
import { InvalidInputError } from "./errors.js";

/**
 * Return a legal key for any text, such as a name or a URL: `key("Jane Doe")` is `"Jane%20Doe"`.
 *
 * Different texts give different keys, the same in every client. A legal key without `%` stays as it is.
 */
export function key(text: string): string {
  if (typeof text !== "string") throw new InvalidInputError(`text is a ${typeof text}, want a string`);
  const escaped = text.replace(/[% \n\r]/g, encodeURIComponent).replace(/\p{Surrogate}/gu, escapeSurrogate) || "%";
  if (Buffer.byteLength(escaped) <= MAX_KEY) return escaped;
  const suffix = `%%${createHash("sha256").update(escaped).digest("hex")}`;
  const { read } = new TextEncoder().encodeInto(escaped, new Uint8Array(MAX_KEY - suffix.length));
  return escaped.slice(0, read) + suffix;
}

function escapeSurrogate(half: string): string {
  const trailing = (bits: number) => (0x80 | (bits & 0x3f)).toString(16).toUpperCase();
  return `%ED%${trailing(half.charCodeAt(0) >> 6)}%${trailing(half.charCodeAt(0))}`;
}
