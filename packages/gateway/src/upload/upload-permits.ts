/**
 * Decides whether the upload of a snapshot begins at the first byte of its file.
 *
 * After a reset or a 503, Nova waits one second and sends only the rest of its open file, with the same headers. Glance
 * accepts that, and Nova deletes the disk. The gateway may never have seen the first try, so it does not look for signs
 * of a retry. It rejects every snapshot that is not known to be a first try.
 *
 * Nova reads the record of the image before its first try, and never between tries. That read grants a permit for one
 * upload. Permits are kept in memory only, so a crash can lose one, but cannot make a used one valid again.
 */
import type { Clock } from '@quarry/runtime';
import { downloadKey, type Exchange } from '../exchange.ts';
import type { GlanceMetadata } from '../glance/image-metadata.ts';

/** Shows that this process has received no upload since the client read the record of the image. */
export interface UploadPermit {
  /** Milliseconds from the answer with the record to the upload. */
  readonly ageMs: number;
  /** Whether the upload came over the connection that carried the record. */
  readonly isSameConnection: boolean;
}

export interface UploadPermits {
  /** Call this before the record is sent to the client, so that `ageMs` is never too small. */
  grant(show: Exchange): void;
  /** Returns the permit for an upload, and removes it. */
  take(upload: Exchange): UploadPermit | undefined;
}

/** Maximum number of unused permits. Downloads also read records; the oldest permit is dropped first. */
const MAX_PERMITS = 4096;
/** Maximum length of a key in characters. A request id and an image id have 77 together. */
const MAX_KEY_LENGTH = 128;

export function createUploadPermits(clock: Pick<Clock, 'now'>): UploadPermits {
  const permits = new Map<string, { readonly atMs: number; readonly socket: WeakRef<object> }>();
  const keyOf = (exchange: Exchange): string =>
    (downloadKey(exchange) ?? `${exchange.route.image}`).slice(-MAX_KEY_LENGTH);
  return {
    grant(show) {
      const key = keyOf(show);
      permits.delete(key);
      permits.set(key, { atMs: clock.now(), socket: new WeakRef(show.request.socket) });
      const [oldest] = permits.keys();
      if (permits.size > MAX_PERMITS && oldest !== undefined) permits.delete(oldest);
    },
    take(upload) {
      const key = keyOf(upload);
      const permit = permits.get(key);
      permits.delete(key);
      if (!permit) return undefined;
      return {
        ageMs: upload.startedAtMs - permit.atMs,
        isSameConnection: permit.socket.deref() === upload.request.socket,
      };
    },
  };
}

/**
 * Whether an upload may be a snapshot that Nova sends. Other clients need not read the record before an upload.
 * @param record undefined if Glance did not send it. Then every upload of an OpenStack service may be a snapshot.
 */
export function needsPermit({ request: { headers } }: Exchange, record: GlanceMetadata | undefined): boolean {
  if (!headers['user-agent']?.startsWith('python-glanceclient')) return false;
  return record ? record.instance !== undefined : headers['x-openstack-request-id'] !== undefined;
}

const QCOW2_MAGIC = Buffer.from('QFI\xfb', 'latin1');
/** Number of bytes of the body that `findDoubt` needs. */
export const HEAD_BYTES: number = QCOW2_MAGIC.length;
/** A retry of Nova arrives later than this many milliseconds after the record: Nova sleeps for 1 s between tries. */
const BEFORE_RETRY_MS = 900;

/**
 * Returns the reason why an upload may be a retry, or undefined for a first try.
 * @param head the first `HEAD_BYTES` of the body, or fewer if it is shorter
 */
export function findDoubt(
  permit: UploadPermit | undefined,
  diskFormat: string | undefined,
  head: Uint8Array,
): string | undefined {
  if (!permit) return 'an earlier try failed, or Quarry has restarted';
  // A proxy can lose the first try before the gateway sees it. The permit is still unused then.
  if (diskFormat === 'qcow2') return QCOW2_MAGIC.equals(head) ? undefined : 'the data has no qcow2 header';
  // Other formats may have no header. A lost try closes its connection, and delays the next try.
  if (permit.isSameConnection || permit.ageMs < BEFORE_RETRY_MS) return undefined;
  return `it came on a new connection, ${Math.round(permit.ageMs)} ms after the previous request`;
}
