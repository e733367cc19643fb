/** Maximum string size in `withShortStrings`. A Glance image name has at most 255 characters of up to 6 bytes each. */
const MAX_STRING_BYTES = 2048;
const QUOTE = 0x22;
const BACKSLASH = 0x5c;
const LETTER_U = 0x75;

/**
 * Streams JSON, truncating each string after 2 KiB. Users can put arbitrarily long strings in an image's metadata, and
 * Quarry needs none of the long ones. Valid JSON stays valid, and truncated JSON stays invalid.
 */
export async function* withShortStrings(json: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void, undefined> {
  /** Bytes seen in the current string, or -1 outside a string. */
  let stringBytes = -1;
  /** Bytes remaining in the current escape sequence, or -1 immediately after its backslash. */
  let escapeBytes = 0;
  let isTruncated = false;
  const isKept = (byte: number): boolean => {
    if (stringBytes < 0) stringBytes = byte === QUOTE ? 0 : -1;
    else if (escapeBytes === 0 && byte === QUOTE) {
      stringBytes = -1;
      isTruncated = false;
    } else {
      stringBytes += 1;
      if (escapeBytes === 0) isTruncated = stringBytes > MAX_STRING_BYTES;
      if (escapeBytes < 0) escapeBytes = byte === LETTER_U ? 4 : 0;
      else if (escapeBytes > 0) escapeBytes -= 1;
      else if (byte === BACKSLASH) escapeBytes = -1;
    }
    return !isTruncated;
  };
  for await (const part of json) {
    const kept = new Uint8Array(part.length);
    let length = 0;
    for (let i = 0; i < part.length; i++) if (isKept(part[i] as number)) kept[length++] = part[i] as number;
    if (length > 0) yield kept.slice(0, length);
  }
}
