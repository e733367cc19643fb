/**
 * Decides whether the upload of a snapshot begins at the first byte of its file.
 *
 * After a reset or a 503, Nova waits one second and sends only the rest of its open file, with the same headers. Glance
 * accepts that, and Nova deletes the disk. The gateway may never have seen the first try, so it does not look for signs
 * of a retry. It rejects every snapshot of Nova that is not known to be a first try.
 *
 * Nova reads the record of the image before its first try, and never between tries. That read grants a permit for one
 * upload. Permits are kept in memory only, so a crash can lose one, but cannot make a used one valid again.
 *
 * An OpenStack service sends a request id, whichever library it uses. Other clients need not read the record first.
 */
import { setRecent, type Clock } from '@quarry/runtime';
import { downloadKey, type Exchange } from '../exchange.ts';
import type { GlanceMetadata } from '../glance/image-metadata.ts';

/** Shows that this process has received no upload since the client read the record of the image. */
interface UploadPermit {
  /** Milliseconds from the answer with the record to the upload. */
  readonly ageMs: number;
  /** Whether the upload came over the connection that carried the record. */
  readonly isSameConnection: boolean;
}

/** What this process knows of the time before an upload. `used`: another upload came since the record was read. */
export type UploadHistory = UploadPermit | 'used' | 'unknown';

export interface UploadPermits {
  /** Call this before the record is sent to the client, so that `ageMs` is never too small. */
  grant(show: Exchange): void;
  /** Returns the permit for an upload, and marks it as used. */
  take(upload: Exchange): UploadHistory;
  /**
   * Sets whether Nova may also have connections to another process. Its first try can get lost on one of those, and the
   * second one arrive on the connection of the record. So that connection proves nothing for the permits of this time.
   */
  setShared(isShared: boolean): void;
}

/** Maximum number of permits. Downloads also read records; the oldest permit is dropped first. */
const MAX_PERMITS = 4096;
/** Maximum length of a key in characters. A request id and an image id have 77 together. */
const MAX_KEY_LENGTH = 128;

export function createUploadPermits(clock: Pick<Clock, 'now'>): UploadPermits {
  const permits = new Map<string, { readonly atMs: number; readonly socket: WeakRef<object> } | 'used'>();
  let aloneSinceMs = -Infinity;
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
        isSameConnection: permit.atMs > aloneSinceMs && permit.socket.deref() === upload.request.socket,
      };
    },
    setShared(isShared) {
      aloneSinceMs = isShared ? Infinity : Math.min(aloneSinceMs, clock.now());
    },
  };
}

export function isFromService({ request: { headers } }: Exchange): boolean {
  return headers['x-openstack-request-id'] !== undefined || headers['x-service-token'] !== undefined;
}

/** @param record undefined if Glance did not send it. Then every upload of an OpenStack service may be a snapshot. */
export function mayBeSnapshot(exchange: Exchange, record: GlanceMetadata | undefined): boolean {
  return record ? record.instance !== undefined : isFromService(exchange);
}

const QCOW2_MAGIC = Buffer.from('QFI\xfb', 'latin1');
/** Number of bytes of the body that `findDoubt` needs. */
export const HEAD_BYTES: number = QCOW2_MAGIC.length;
/** A retry of Nova arrives later than this many milliseconds after the record: Nova sleeps for 1 s between tries. */
const BEFORE_RETRY_MS = 900;

export interface SnapshotUpload {
  readonly history: UploadHistory;
  readonly isFromService: boolean;
  readonly diskFormat: string | undefined;
  /** The first `HEAD_BYTES` of the body, or fewer if it is shorter. */
  readonly head: Uint8Array;
}

/** Returns the reason why an upload may be a retry, or undefined for a first try. */
export function findDoubt({ history, isFromService, diskFormat, head }: SnapshotUpload): string | undefined {
  if (history === 'used') return 'an earlier try failed';
  if (history === 'unknown' && isFromService) return 'Quarry has restarted, or the client has not read the record';
  // A proxy can lose the first try before the gateway sees it. The permit is still unused then.
  if (diskFormat === 'qcow2') return QCOW2_MAGIC.equals(head) ? undefined : 'the data has no qcow2 header';
  if (history === 'unknown' || !isFromService) return undefined;
  // Other formats may have no header. A lost try closes its connection, and delays the next try.
  if (history.isSameConnection || history.ageMs < BEFORE_RETRY_MS) return undefined;
  return `it came on a new connection, ${Math.round(history.ageMs)} ms after the previous request`;
}
