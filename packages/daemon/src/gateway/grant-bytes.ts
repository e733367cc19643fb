import type { OriginReadLimiter } from '@quarry/content';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { connectToStandby } from '../common/standby-connection.ts';

/** The cluster-wide Glance read limit. */
export interface ClusterLimit extends Pick<OriginReadLimiter, 'openOriginRead'> {
  /** The limit in bytes per second. */
  originLimit(): number;
}

/** Each grant covers `ms` milliseconds at the limit's rate, clamped to between `minBytes` and `maxBytes`. */
const GRANT = { ms: 50, minBytes: 16 * 1024, maxBytes: 4 * 2 ** 20 };

/**
 * The node's side of `standby-limit.ts`. All of the standby's downloads together count as one origin read by this node.
 * Resolves when they have finished or the standby stops responding. Never rejects.
 */
export async function grantBytes(
  { clock, logger }: { readonly clock: Clock; readonly logger: Logger },
  cluster: ClusterLimit,
  { signal }: Abortable,
): Promise<void> {
  let grantedBytes = 0;
  try {
    const read = await cluster.openOriginRead({ signal, caller: 'standby' });
    using _read = { [Symbol.dispose]: () => read.release() };
    using connection = connectToStandby(clock);
    for (let wantsGrants = true; wantsGrants;) {
      const allowedBytes = Math.floor((cluster.originLimit() * GRANT.ms) / 1000);
      const bytes = Math.min(GRANT.maxBytes, Math.max(GRANT.minBytes, allowedBytes));
      await read.take(bytes, { signal });
      grantedBytes += bytes;
      wantsGrants = (await connection.send({ grantedBytes: bytes }))?.wantsGrants === true;
    }
    logger.info("finished granting Glance read budget to the standby's downloads", { grantedBytes });
  } catch (error) {
    if (!signal.aborted)
      logger.warn(
        "cannot grant Glance read budget to the standby; its downloads stay limited to this host's equal share",
        { error },
      );
  }
}
