import type { PeerId } from '@quarry/content';
import { backoffMs, errorCode, isCodedError } from '@quarry/runtime';
import type { Clock, Logger, Random } from '@quarry/runtime';
import { SwarmError } from './swarm-error.ts';

interface KeepDialingDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  /** Resolves to the connected peer, or to undefined if the address belongs to this node. */
  readonly dial: (address: string, signal: AbortSignal) => Promise<PeerId | undefined>;
  /** Resolves once the peer is disconnected. */
  readonly disconnected: (peer: PeerId, signal: AbortSignal) => Promise<void>;
  /** Maps the address to its last error for as long as this node cannot connect to it. */
  readonly unreachable: Map<string, SwarmError>;
}

/** A connection that the peer closes within this time is treated as refused. */
const REFUSED_WITHIN_MS = 1000;

interface KeepDialingOptions {
  readonly redialFirstMs: number;
  readonly redialMaxMs: number;
  readonly signal: AbortSignal;
}

/** Maintains a connection to the address, redialing with backoff, until the signal is aborted. Never rejects. */
export async function keepDialing(deps: KeepDialingDeps, address: string, options: KeepDialingOptions): Promise<void> {
  const { clock, unreachable } = deps;
  const { redialFirstMs, redialMaxMs, signal } = options;
  let failures = 0;
  while (!signal.aborted) {
    try {
      const peer = await deps.dial(address, signal);
      unreachable.delete(address);
      if (peer === undefined) return; // Hosts may share one bootstrap list that includes this node.
      deps.logger.info('connected to a bootstrap address', { address, peer });
      const connectedAtMs = clock.now();
      await deps.disconnected(peer, signal);
      if (clock.now() - connectedAtMs < REFUSED_WITHIN_MS)
        throw new SwarmError('SWARM_REFUSED', `${address} closed the connection immediately`, { canRetry: true });
      failures = 0;
      deps.logger.info('lost the connection to a bootstrap address', { address, peer });
    } catch (error) {
      if (signal.aborted) return;
      failures += 1;
      // Being unable to connect to a banned or removed seeder is the intended state.
      const isIntended = errorCode(error) === 'SWARM_BANNED';
      if (isIntended) unreachable.delete(address);
      else if (error instanceof SwarmError) unreachable.set(address, error);
      // Warn only about the first failure, because the retries would repeat the same message.
      const fields = { address, error: isCodedError(error) ? error.toJSON() : String(error) };
      if (failures === 1 && !isIntended) deps.logger.warn('cannot connect to a bootstrap address', fields);
      else deps.logger.debug('cannot connect to a bootstrap address', fields);
    }
    const pauseMs = backoffMs(Math.max(0, failures - 1), redialFirstMs, redialMaxMs);
    try {
      await clock.sleep(pauseMs * (0.5 + deps.random.next() / 2), { signal });
    } catch {
      return; // the signal was aborted
    }
  }
}
