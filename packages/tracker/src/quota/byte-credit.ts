/** The bytes that a tracker has granted to this host, and the calculation of how many more to request. */
export interface ByteCredit {
  /** Call it before the other methods. Drops expired grants. The rate must be finite. */
  advance(nowMs: number, bytesPerSecond: number): void;
  /** Adds a grant. Returns how much of it is accepted: over time never more than the limit. */
  add(bytes: number, isFromTracker: boolean): number;
  /** Removes up to `maxBytes`, and returns how many. */
  take(maxBytes: number): number;
  /**
   * Like `take`, but spreads a grant over time. If a seeder spent it at once, each waiting connection would get a turn,
   * and a peer would gain by opening more of them.
   */
  takeEvenly(maxBytes: number): number;
  /** The time until which `takeEvenly` returns 0. Infinity: it does not wait. */
  evenAtMs(): number;
  /** The value for `QuotaUpdate.totalBytes`. Undefined: the last request is still good. */
  request(waitingBytes: number, isActive: boolean): number | undefined;
  /** A new tracker counts from zero. */
  restart(): void;
  recentBytesPerSecond(): number;
}

const EXPIRY_MS = 500;
/** Grants that arrive within this time count as one. */
const MERGE_MS = 50;
/** A host requests ahead what it has taken in about this time, so a slow reader wastes little of the limit. */
const AHEAD_MS = 200;
/** `takeEvenly` spends at this multiple of the limit. It waits, or catches up after a delay, for at most `maxMs`. */
const EVEN = { factor: 1.5, maxMs: 250 } as const;

export function createByteCredit(): ByteCredit {
  let grants: { bytes: number; readonly untilMs: number }[] = [];
  let atMs = 0;
  let receivedBytes = 0;
  let requestedBytes = 0;
  let recentBytes = 0;
  let acceptableBytes = 0;
  let rate = 0;
  /** Undefined: the credit has run out, so there is nothing to catch up. */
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
