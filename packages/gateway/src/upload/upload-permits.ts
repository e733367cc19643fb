/**
 * Decides whether a snapshot upload starts at the first byte of its file.
 *
 * After a connection reset or a 503, Nova waits one second and then sends only the remainder of its open file, with the
 * same headers. Glance accepts the truncated image, and Nova deletes the disk. The gateway might never have seen the
 * first attempt, so it cannot rely on detecting retries. Instead, it rejects every snapshot upload from Nova that is
 * not known to be a first attempt.
 *
 * Nova fetches the image metadata before its first attempt, but never between attempts, so each metadata request grants
 * a permit for one upload. Permits are held only in memory, which means that a crash can lose a permit but cannot make
 * a used permit valid again.
 *
 * OpenStack services send a request ID regardless of which library they use. Other clients are not required to fetch
 * the metadata first.
 */
import { setRecent, type Clock } from '@quarry/runtime';
import { downloadKey, type Exchange } from '../exchange.ts';
import type { GlanceMetadata } from '../glance/image-metadata.ts';

/** Evidence that this process has received no upload since the client fetched the image metadata. */
interface UploadPermit {
  /** Milliseconds between the metadata response and the start of the upload. */
  readonly ageMs: number;
  /** Whether the upload arrived on the same connection as the metadata request. */
  readonly isSameConnection: boolean;
}

/**
 * What this process knows about the requests that preceded an upload. `used` means that another upload has already
 * arrived since the metadata was fetched.
 */
export type UploadHistory = UploadPermit | 'used' | 'unknown';

export interface UploadPermits {
  /**
   * Grants a permit for one upload. Call this before sending the metadata to the client, so that `ageMs` is never
   * underestimated.
   */
  grant(show: Exchange): void;
  /** Returns the permit for an upload, and marks it as used. */
  take(upload: Exchange): UploadHistory;
  /**
   * Sets whether Nova might also have connections to another process. If so, Nova's first upload attempt could be lost
   * on one of those, and its retry could arrive on the connection that carried the metadata request. Permits granted
   * during that period therefore never report `isSameConnection`.
   */
  setShared(isShared: boolean): void;
}

/**
 * Maximum number of permits. Downloads also fetch metadata and so create permits. The oldest permit is evicted first.
 */
const MAX_PERMITS = 4096;
/** Maximum key length in characters. A key made of a request ID and an image ID is 77 characters long. */
const MAX_KEY_LENGTH = 128;

export function createUploadPermits(clock: Pick<Clock, 'now'>): UploadPermits {
  const permits = new Map<string, { readonly atMs: number; readonly socket: WeakRef<object> } | 'used'>();
  let exclusiveSinceMs = -Infinity;
  const keyOf = (exchange: Exchange): string =>
    (downloadKey(exchange) ?? `${exchange.route.image}`).slice(-MAX_KEY_LENGTH);
  return {
    grant(show) {
      setRecent(permits, keyOf(show), { atMs: clock.now(), socket: new WeakRef(show.request.socket) }, MAX_PERMITS);
    },
    take(upload) {
      const key = keyOf(upload);
      const permit = permits.get(key) ?? 'unknown';
      setRecent(permits, key, 'used', MAX_PERMITS);
      if (typeof permit === 'string') return permit;
      return {
        ageMs: upload.startedAtMs - permit.atMs,
        isSameConnection: permit.atMs > exclusiveSinceMs && permit.socket.deref() === upload.request.socket,
      };
    },
    setShared(isShared) {
      exclusiveSinceMs = isShared ? Infinity : Math.min(exclusiveSinceMs, clock.now());
    },
  };
}

export function isFromService({ request: { headers } }: Exchange): boolean {
  return headers['x-openstack-request-id'] !== undefined || headers['x-service-token'] !== undefined;
}

/**
 * Whether an upload might be an instance snapshot. If Glance did not return the image metadata,
 * any upload from an OpenStack service might be one.
 */
export function mayBeSnapshot(exchange: Exchange, metadata: GlanceMetadata | undefined): boolean {
  return metadata ? metadata.instance !== undefined : isFromService(exchange);
}

const QCOW2_MAGIC = Buffer.from('QFI\xfb', 'latin1');
/** Number of leading body bytes that `findRetryReason` needs. */
export const HEAD_BYTES: number = QCOW2_MAGIC.length;
/**
 * Nova sleeps for 1 s between attempts, so a retry always arrives more than this many milliseconds after the metadata.
 */
const BEFORE_RETRY_MS = 900;

export interface SnapshotUpload {
  readonly history: UploadHistory;
  readonly isFromService: boolean;
  readonly diskFormat: string | undefined;
  /** The first `HEAD_BYTES` bytes of the body, or the entire body if it is shorter. */
  readonly head: Uint8Array;
}

/** Returns the reason why an upload might be a retry, or undefined if it is a first attempt. */
export function findRetryReason({ history, isFromService, diskFormat, head }: SnapshotUpload): string | undefined {
  if (history === 'used') return 'an earlier attempt failed';
  if (history === 'unknown' && isFromService)
    return 'Quarry has restarted, or the client did not fetch the image metadata first';
  // An unused permit is not enough, because a proxy can drop the first attempt before the gateway sees it.
  if (diskFormat === 'qcow2') return QCOW2_MAGIC.equals(head) ? undefined : 'the data has no qcow2 header';
  if (history === 'unknown' || !isFromService) return undefined;
  // Other formats might not have a header to check. A lost attempt closes its connection and delays the retry, so an
  // upload that arrives on the same connection, or soon enough, is a first attempt.
  if (history.isSameConnection || history.ageMs < BEFORE_RETRY_MS) return undefined;
  return `it arrived on a new connection, ${Math.round(history.ageMs)} ms after the previous request`;
}
