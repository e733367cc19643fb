/**
 * Rate-limits the standby's reads from Glance. While the node is down, the limit is this host's equal share. Once the
 * node is back, it reserves bytes from the cluster-wide limit, as it does for its own downloads, and grants them to the
 * standby.
 */
import type { ImageService } from '@quarry/gateway';
import { createRateLimit, unlessAborted, type AbortOptions, type Clock } from '@quarry/runtime';

export interface StandbyLimit extends Pick<ImageService, 'limit'> {
  /** Sets this host's share. Infinity means that there is no limit, so downloads need no grants. */
  setShare(bytesPerSecond: number): void;
  /** Whether a rate-limited download is in progress. */
  wantsGrants(): boolean;
  /**
   * Adds a grant, after which only granted bytes are let through. Resolves when the downloads have used it up or
   * finished.
   */
  grant(bytes: number): Promise<void>;
  /** Reverts to the host's share, because the node has stopped sending grants. */
  endGrants(): void;
}

export function createStandbyLimit(clock: Clock): StandbyLimit {
  const share = createRateLimit(clock, Infinity);
  let downloads = 0;
  /**
   * The remaining grant, which is negative after a block that exceeded it. Undefined while the host's share applies.
   */
  let grantedBytes: number | undefined;
  let changed = Promise.withResolvers<void>();
  const notify = (): void => {
    changed.resolve();
    changed = Promise.withResolvers();
  };
  const isUsedUp = (): boolean => grantedBytes !== undefined && grantedBytes <= 0;
  const take = async (bytes: number, options: AbortOptions): Promise<void> => {
    while (isUsedUp()) await unlessAborted(changed.promise, options);
    if (grantedBytes === undefined) return await share.take(bytes, options);
    grantedBytes -= bytes;
    if (isUsedUp()) notify();
  };
  return {
    async *limit(bytes, options) {
      downloads += 1;
      try {
        for await (const block of bytes) {
          await take(block.length, options);
          yield block;
        }
      } finally {
        downloads -= 1;
        notify();
      }
    },
    setShare: (bytesPerSecond) => share.setRate(bytesPerSecond),
    wantsGrants: () => downloads > 0 && share.bytesPerSecond < Infinity,
    async grant(bytes) {
      grantedBytes = (grantedBytes ?? 0) + bytes;
      notify();
      while (downloads > 0 && (grantedBytes ?? 0) > 0) await changed.promise;
    },
    endGrants() {
      grantedBytes = undefined;
      notify();
    },
  };
}
