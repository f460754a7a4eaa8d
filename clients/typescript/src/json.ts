// JSON that reads back as the value that was written.

const utf8 = new TextDecoder("utf-8", { fatal: true });

/**
 * Encodes a value as JSON. Properties that are undefined are left out.
 *
 * @throws TypeError if a part would change, such as NaN (to null), a Map (to {}) or a Date (to a string).
 */
export function encodeJson(value: unknown, subject: string): Buffer {
  function check(this: Record<string, unknown>, key: string, converted: unknown): unknown {
    // `converted` is the result of `toJSON`, so it no longer shows that the value was a Date.
    const original = this[key];
    const isOmitted = original === undefined && !Array.isArray(this);
    if (!isOmitted && !isPlain(original)) {
      const place = key === "" ? "it" : `the value of "${key}"`;
      throw new TypeError(`cannot store ${subject} as JSON: ${place} would not read back unchanged`);
    }
    return converted;
  }
  if (value === undefined) throw new TypeError(`cannot store ${subject} as JSON: it is undefined`);
  return Buffer.from(JSON.stringify(value, check));
}

/** Decodes JSON. Returns undefined if the bytes are not JSON. */
export function decodeJson(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(utf8.decode(bytes));
  } catch {
    return undefined;
  }
}

/** Returns true for an object literal, as opposed to an array or an instance of a class. */
export function isRecord(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  // Test runners such as Jest have several `Object.prototype`, so compare the length of the chain instead.
  const prototype = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

function isPlain(value: unknown): boolean {
  if (value === null || typeof value === "string" || typeof value === "boolean") return true;
  return Number.isFinite(value) || Array.isArray(value) || isRecord(value);
}
