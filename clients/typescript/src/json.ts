// JSON that reads back as the value that was written.
//
// Only this module parses the content of events, which any writer of a stream controls. `JSON.parse` accepts any
// depth, but `JSON.stringify`, `structuredClone` and every recursive function would throw a RangeError on the result.

/** The maximum number of levels of arrays and objects. */
const DEPTH_MAX = 256;

const utf8 = new TextDecoder("utf-8", { fatal: true });

/**
 * Encodes a value as JSON. Properties that are undefined are left out.
 *
 * @throws TypeError if a part would change, such as NaN (to null), a Map (to {}) or a Date (to a string), or
 * if the value is nested too deeply to be decoded.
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
  const text = JSON.stringify(value, check);
  if (withoutDeepValues(text) !== text) {
    throw new TypeError(`cannot store ${subject} as JSON: it is nested more than ${DEPTH_MAX} levels deep`);
  }
  return Buffer.from(text);
}

/** Decodes JSON. Returns undefined if the bytes are not JSON, or are nested too deeply. */
export function decodeJson(bytes: Uint8Array): unknown {
  try {
    const text = utf8.decode(bytes);
    return withoutDeepValues(text) === text ? JSON.parse(text) : undefined;
  } catch {
    return undefined;
  }
}

/** Decodes a JSON object, or returns an empty one. What is nested too deeply becomes null, so it hides no other key. */
export function decodeMetadata(bytes: Uint8Array): Record<string, unknown> {
  if (bytes.length === 0) return {};
  try {
    const metadata: unknown = JSON.parse(withoutDeepValues(utf8.decode(bytes)));
    return isRecord(metadata) ? metadata : {};
  } catch {
    return {};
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

/** Replaces the arrays and objects that are nested too deeply with null. */
function withoutDeepValues(text: string): string {
  let kept = "";
  let keptFrom = 0;
  let depth = 0;
  let isInString = false;
  for (let at = 0; at < text.length; at++) {
    const character = text[at];
    if (character === '"') {
      isInString = !isInString;
    } else if (isInString) {
      if (character === "\\") at++;
    } else if (character === "[" || character === "{") {
      depth++;
      if (depth === DEPTH_MAX + 1) {
        kept += `${text.slice(keptFrom, at)}null`;
        keptFrom = text.length;
      }
    } else if (character === "]" || character === "}") {
      if (depth === DEPTH_MAX + 1) keptFrom = at + 1;
      depth--;
    }
  }
  return kept + text.slice(keptFrom);
}
