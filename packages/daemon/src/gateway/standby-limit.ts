/**
 * The limit on the standby's reads from Glance. While the node is away, that is the host's equal share. A node that is
 * back takes bytes from the cluster's limit for them, as for its own downloads, and grants these bytes to the standby.
 */
import type { ImageService } from '@quarry/gateway';
import { createRateLimit, unlessAborted, type AbortOptions, type Clock } from '@quarry/runtime';

export interface StandbyLimit extends Pick<ImageService, 'limit'> {
  /** Infinity: there is no limit, so the downloads need no grants. */
  setShare(bytesPerSecond: number): void;
  /** Whether a download runs within a limit. */
  wantsGrants(): boolean;
  /** From now on only granted bytes pass. Resolves when the downloads have used them, or need none any more. */
  grant(bytes: number): Promise<void>;
  /** The node grants no more, so the share applies again. */
  endGrants(): void;
}

export function createStandbyLimit(clock: Clock): StandbyLimit {
  const share = createRateLimit(clock, Infinity);
  let downloads = 0;
  /** Below zero after a block that was larger than the rest. Undefined: the share applies. */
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
