import type { PeerId } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import type { Recipient } from '@quarry/transfer';
import type { SwarmHandlers } from './quarry-swarm.ts';

/** A waiting host repeats its request at least every two seconds. */
const WAITING_MS = 3000;

/** Tracks the hosts that are waiting for this seeder to read and sign an image. */
export function createSignatureWaiters(clock: Pick<Clock, 'now'>) {
  const askedAtMs = new Map<PeerId, number>();
  return {
    /** Returns the handler of signature requests, extended to note who is waiting. */
    around:
      (handlers: Pick<SwarmHandlers, 'onSignRequest' | 'onRecipient'>): SwarmHandlers['onSignRequest'] =>
      (request, from) => {
        if (request.kind === 'await' || request.kind === 'follow') {
          askedAtMs.set(from.peer, clock.now());
          handlers.onRecipient();
        }
        return handlers.onSignRequest(request, from);
      },
    list(): readonly Recipient[] {
      for (const [peer, atMs] of askedAtMs) if (clock.now() - atMs > WAITING_MS) askedAtMs.delete(peer);
      return Array.from(askedAtMs.keys(), (peer) => ({ peer, awaits: 'data' }));
    },
  };
}
