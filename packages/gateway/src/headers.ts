/** Alternating header names and values, in the order and case received. Each character represents one byte (latin1). */
export type RawHeaders = readonly string[];

/** Hop-by-hop headers (RFC 9110, 7.6.1). `Transfer-Encoding` is included because a proxy reframes the body. */
const HOP_BY_HOP = new Set([
  'connection',
  'keep-alive',
  'proxy-connection',
  'te',
  'trailer',
  'transfer-encoding',
  'upgrade',
]);

/** Headers that are forwarded even if `Connection` lists them, because removing them would change the message. */
const ALWAYS_END_TO_END = new Set(['content-length', 'host']);

/** Removes hop-by-hop headers and the headers listed in `without`, whose names must be lowercase. */
export function endToEndHeaders(rawHeaders: RawHeaders, without: readonly string[] = []): string[] {
  const left = new Set([...HOP_BY_HOP, ...without]);
  for (const named of headerList(rawHeaders, 'connection')) if (!ALWAYS_END_TO_END.has(named)) left.add(named);
  const kept: string[] = [];
  for (let i = 0; i + 1 < rawHeaders.length; i += 2) {
    const name = rawHeaders[i] as string;
    if (!left.has(name.toLowerCase())) kept.push(name, rawHeaders[i + 1] as string);
  }
  return kept;
}

/** Returns the first value of a header. `name` must be lowercase. */
export function findHeader(rawHeaders: RawHeaders, name: string): string | undefined {
  for (let i = 0; i + 1 < rawHeaders.length; i += 2) {
    if ((rawHeaders[i] as string).toLowerCase() === name) return rawHeaders[i + 1];
  }
  return undefined;
}

/** Returns the lowercased elements of a comma-separated header, across all of its occurrences. */
function headerList(rawHeaders: RawHeaders, name: string): string[] {
  const members: string[] = [];
  for (let i = 0; i + 1 < rawHeaders.length; i += 2) {
    if ((rawHeaders[i] as string).toLowerCase() !== name) continue;
    for (const member of (rawHeaders[i + 1] as string).split(',')) members.push(member.trim().toLowerCase());
  }
  return members;
}
