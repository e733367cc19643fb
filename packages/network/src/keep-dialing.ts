import type { PeerId } from '@quarry/content';
import { isCodedError } from '@quarry/runtime';
import type { Clock, Logger, Random } from '@quarry/runtime';
import { SwarmError } from './swarm-error.ts';

interface KeepDiallingDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  /** Resolves to the connected peer. Undefined: it is this node itself. */
  readonly dial: (address: string, signal: AbortSignal) => Promise<PeerId | undefined>;
  /** Resolves when the peer is not connected. */
  readonly disconnected: (peer: PeerId, signal: AbortSignal) => Promise<void>;
  /** Has the address while this node cannot connect to it. */
  readonly unreachable: Map<string, SwarmError>;
}

/** A peer that closes a new connection within this time has refused it. */
const REFUSED_WITHIN_MS = 1000;

interface KeepDiallingOptions {
  readonly redialFirstMs: number;
  readonly redialMaxMs: number;
  readonly signal: AbortSignal;
}

/** Keeps a connection to the address until the signal aborts. Never rejects. */
export async function keepDialing(
  deps: KeepDiallingDeps,
  address: string,
  options: KeepDiallingOptions,
): Promise<void> {
  const { clock, unreachable } = deps;
  const { redialFirstMs, redialMaxMs, signal } = options;
  let failures = 0;
  while (!signal.aborted) {
    try {
      const peer = await deps.dial(address, signal);
      if (peer === undefined) return; // All hosts may have the same bootstrap list, so it may contain this node.
      unreachable.delete(address);
      deps.logger.info('connected to a bootstrap address', { address, peer });
      const connectedAtMs = clock.now();
      await deps.disconnected(peer, signal);
      if (clock.now() - connectedAtMs < REFUSED_WITHIN_MS)
        throw new SwarmError('SWARM_REFUSED', `${address} closed the connection at once`, { canRetry: true });
      failures = 0;
      deps.logger.info('lost the connection to a bootstrap address', { address, peer });
    } catch (error) {
      if (signal.aborted) return;
      failures += 1;
      if (error instanceof SwarmError) unreachable.set(address, error);
      // Log only the first failure as a warning, because the others look the same.
      const fields = { address, error: isCodedError(error) ? error.toJSON() : String(error) };
      if (failures === 1) deps.logger.warn('cannot connect to a bootstrap address', fields);
      else deps.logger.debug('cannot connect to a bootstrap address', fields);
    }
    const pauseMs = Math.min(redialMaxMs, redialFirstMs * 2 ** Math.max(0, failures - 1));
    try {
      await clock.sleep(pauseMs * (0.5 + deps.random.next() / 2), { signal });
    } catch {
      return; // the signal
    }
  }
}
