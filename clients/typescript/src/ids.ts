// Ids that are derived from other ids, in the same way as in the Rust toolkit.

import { createHash } from "node:crypto";

/** The namespace for URLs of RFC 9562. */
const URL_NAMESPACE = "6ba7b811-9dad-11d1-80b4-00c04fd430c8";

const UUID_PATTERN = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;

/** With the flag `u`, this does not match the halves of a complete pair. */
const LONE_SURROGATE = /\p{Surrogate}/u;

/** Rejects an id that would be equal to other ids in UTF-8, which replaces every lone surrogate with U+FFFD. */
export function checkUnicode(id: string): void {
  if (LONE_SURROGATE.test(id)) throw new TypeError("an id must not contain half of a surrogate pair");
}

/** Returns a UUID for an idempotency key: the key itself if it is one, and otherwise its hash. */
export function uuidOf(key: string): string {
  // An empty key is usually a missing one, and would make all such requests duplicates of each other.
  if (key === "") throw new TypeError("an id must not be empty");
  checkUnicode(key);
  return UUID_PATTERN.test(key) ? key.toLowerCase() : derivedUuid(URL_NAMESPACE, key);
}

/** Returns the version 5 UUID of a name. */
export function derivedUuid(namespace: string, name: string): string {
  const namespaceBytes = Buffer.from(namespace.replaceAll("-", ""), "hex");
  const bytes = createHash("sha1").update(namespaceBytes).update(name).digest().subarray(0, 16);
  bytes.writeUInt8((bytes.readUInt8(6) & 0x0f) | 0x50, 6); // the version
  bytes.writeUInt8((bytes.readUInt8(8) & 0x3f) | 0x80, 8); // the variant
  return formatUuid(bytes);
}

/** Returns true if an id can be the result of {@link derivedUuid}. */
export function isDerived(id: string): boolean {
  return id[14] === "5";
}

/** Formats 16 bytes as a UUID in lower case. */
export function formatUuid(bytes: Buffer): string {
  return bytes.toString("hex").replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}
