/** Tracks the byte quota that the tracker has granted to this host, and calculates how much more to request. */
export interface ByteCredit {
  /** Advances the time and drops expired grants. Call this before the other methods. The rate must be finite. */
  advance(nowMs: number, bytesPerSecond: number): void;
  /** Adds a grant and returns the number of bytes accepted, which over time never exceeds the rate limit. */
  add(bytes: number, isFromTracker: boolean): number;
  /** Consumes up to `maxBytes` and returns the number of bytes consumed. */
  take(maxBytes: number): number;
  /**
   * Like `take`, but paces a grant over time. If a seeder spent each grant in one burst, every waiting connection would
   * be served, so a peer could increase its share by opening more connections.
   */
  takeEvenly(maxBytes: number): number;
  /** The time until which `takeEvenly` returns 0, or Infinity if it is not currently throttling. */
  evenAtMs(): number;
  /** Returns the new value for `QuotaUpdate.totalBytes`, or undefined if the previous request is still adequate. */
  request(waitingBytes: number, isActive: boolean): number | undefined;
  /** Resets the running totals, because a new tracker counts from zero. */
  restart(): void;
  recentBytesPerSecond(): number;
}

const EXPIRY_MS = 500;
/** Grants that arrive within this interval are merged. */
const MERGE_MS = 50;
/** A host requests in advance only what it consumed in roughly this much time, so a slow reader wastes little quota. */
const AHEAD_MS = 200;
/** `takeEvenly` paces at `factor` times the limit. It waits, or catches up after a delay, for at most `maxMs`. */
const EVEN = { factor: 1.5, maxMs: 250 } as const;

export function createByteCredit(): ByteCredit {
  let grants: { bytes: number; readonly untilMs: number }[] = [];
  let atMs = 0;
  let receivedBytes = 0;
  let requestedBytes = 0;
  let recentBytes = 0;
  let acceptableBytes = 0;
  let rate = 0;
  /**
   * When `takeEvenly` can next spend credit. Undefined once the credit has run out, because there is then nothing to
   * catch up on.
   */
  let evenAtMs: number | undefined;
  const take = (maxBytes: number): number => {
    let taken = 0;
    for (const grant of grants) {
      const bytes = Math.min(grant.bytes, maxBytes - taken);
      grant.bytes -= bytes;
      taken += bytes;
    }
    recentBytes += taken;
    return taken;
  };
  return {
    advance(nowMs, bytesPerSecond) {
      const maxBytes = Math.max(2, (AHEAD_MS * bytesPerSecond) / 1000);
      acceptableBytes = Math.min(maxBytes, acceptableBytes + ((nowMs - atMs) * bytesPerSecond) / 1000);
      recentBytes *= Math.exp((atMs - nowMs) / AHEAD_MS);
      atMs = nowMs;
      rate = bytesPerSecond;
      const [oldest] = grants;
      if (oldest && oldest.untilMs < nowMs) grants = grants.filter(({ untilMs }) => untilMs >= nowMs);
    },
    add(bytes, isFromTracker) {
      const accepted = Math.min(bytes, Math.floor(acceptableBytes));
      if (isFromTracker) receivedBytes += bytes;
      acceptableBytes -= accepted;
      const last = grants.at(-1);
      if (last && last.untilMs > atMs + EXPIRY_MS - MERGE_MS) last.bytes += accepted;
      else grants.push({ bytes: accepted, untilMs: atMs + EXPIRY_MS });
      return accepted;
    },
    take,
    takeEvenly(maxBytes) {
      const dueAtMs = Math.max(evenAtMs ?? atMs, atMs - EVEN.maxMs);
      if (dueAtMs > atMs) return 0;
      const bytes = take(maxBytes);
      const spendMs = Math.min(EVEN.maxMs, (1000 * bytes) / (EVEN.factor * rate));
      evenAtMs = bytes < maxBytes ? undefined : dueAtMs + spendMs;
      return bytes;
    },
    evenAtMs: () => (evenAtMs !== undefined && evenAtMs > atMs ? evenAtMs : Infinity),
    request(waitingBytes, isActive) {
      const ownedBytes = grants.reduce((sum, { bytes }) => sum + bytes, 0);
      const neededBytes = isActive ? waitingBytes + recentBytes - ownedBytes : 0;
      const wantedBytes = Math.floor(Math.max(0, Math.min(neededBytes, acceptableBytes, 2 ** 30)));
      const openBytes = Math.max(0, requestedBytes - receivedBytes);
      const isLow = wantedBytes > 2 * openBytes + ownedBytes && (waitingBytes > 0 || wantedBytes >= recentBytes / 4);
      if (!isLow && (isActive || openBytes === 0)) return undefined;
      requestedBytes = receivedBytes + wantedBytes;
      return requestedBytes;
    },
    restart() {
      receivedBytes = 0;
      requestedBytes = 0;
    },
    recentBytesPerSecond: () => Math.round((recentBytes * 1000) / AHEAD_MS),
  };
}
