import type { PeerId } from '@quarry/content';
import { waitAtMost } from '@quarry/network/messages';
import { messageOf, unlessAborted } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import { blobRequest } from './blob-messages.ts';
import type { BlobRequest } from './blob-messages.ts';
import type { ClusterImagesDeps } from './images-port.ts';

/** How long to wait for a peer before also querying further peers. */
export const HEAD_START_MS = 500;

export type CallName = 'records' | 'list' | 'manifest' | 'descriptor';

/**
 * Sends a request to a peer. Resolves to undefined if the peer returns nothing. If `open` throws, the peer is banned.
 */
export type RequestFromPeer = <T>(
  peer: PeerId,
  call: { readonly name: CallName; readonly request: BlobRequest; readonly maxBytes: number } & Abortable,
  open: (answer: Uint8Array) => T,
) => Promise<T | undefined>;

export function createRequestFromPeer(
  { network, tracker, ban, logger }: ClusterImagesDeps,
  closing: AbortSignal,
): RequestFromPeer {
  return async (peer, { name, request, maxBytes, signal }, open) => {
    const bytes = blobRequest.encode(request);
    // Let a slow dial continue after this request is aborted, so that the next request can use the connection.
    const dialled = network.dial(peer, tracker.members().get(peer)?.addresses ?? [], { signal: closing });
    const answer = await unlessAborted(dialled, { signal })
      .then(() => network.call(peer, `images/${name}`, bytes, { maxBytes, signal }))
      .catch((error: unknown) => {
        if (!signal.aborted) logger.debug('peer did not respond to an image request', { peer, name, error });
      });
    try {
      return answer?.length ? open(answer) : undefined;
    } catch (error) {
      ban(peer, `it responded to a ${name} request with invalid data: ${messageOf(error)}`);
      return undefined;
    }
  };
}

/**
 * Queries peers in growing waves. Both methods resolve as soon as the search is done, and reject with the signal's
 * reason.
 */
export interface Waves {
  /** Queries the given peers in order, skipping those that were already queried. `attempt` must not reject. */
  sendQuery(
    peers: readonly (PeerId | undefined)[],
    attempt: Attempt,
    headStartMs?: (peer: PeerId) => number,
  ): Promise<void>;
  /** Waits up to `ms` for the attempts that are still in flight. */
  linger(ms: number): Promise<void>;
}

type Attempt = (peer: PeerId, isHedge: boolean) => Promise<unknown>;

/**
 * Starts by querying one peer at a time and doubles the wave size every half second, so n unresponsive or malicious
 * peers cause only O(log n) delay.
 */
export function createWaves(clock: Clock, isDone: () => boolean, { signal }: Abortable): Waves {
  const beganAtMs = clock.now();
  const requested = new Set<PeerId>();
  const running = new Map<PeerId, Promise<unknown>>();
  const wait = async (peers: readonly PeerId[], ms: number): Promise<void> => {
    for (let isInTime = ms > 0, endMs = clock.now() + ms; isInTime && !isDone();) {
      if (!peers.some((peer) => running.has(peer))) break;
      isInTime = (await waitAtMost(clock, endMs - clock.now(), Promise.race(running.values()))) !== undefined;
    }
    signal.throwIfAborted();
  };
  return {
    async sendQuery(peers, attempt, headStartMs = () => HEAD_START_MS) {
      const left = [...new Set(peers)].filter((peer): peer is PeerId => peer !== undefined && !requested.has(peer));
      while (left.length > 0 && !isDone()) {
        const wave = left.splice(0, 2 ** Math.floor((clock.now() - beganAtMs) / HEAD_START_MS));
        const isHedge = running.size > 0;
        for (const peer of wave) {
          const ended = attempt(peer, isHedge).then(() => running.delete(peer));
          running.set(peer, ended);
          requested.add(peer);
        }
        await wait(wave, Math.max(...wave.map(headStartMs)));
      }
    },
    linger: (ms) => wait([...running.keys()], ms),
  };
}
