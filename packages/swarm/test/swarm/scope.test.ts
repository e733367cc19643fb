import type { PeerId } from '@quarry/content';
import { createSeededRandom, createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, test, vi } from 'vitest';
import { createScope } from '../../src/scope.ts';
import { createMemoryHub } from '../memory/memory-network.ts';

test('a closed scope has no timers, handlers, subscriptions or listeners, and accepts no new ones', async () => {
  const base = { clock: createVirtualClock(), random: createSeededRandom(1), logger: silentLogger };
  const network = createMemoryHub(base).join('self' as PeerId);
  const closing = new AbortController();
  const scope = createScope({ ...base, network }, closing.signal);
  const called = vi.fn();
  const register = (): void => {
    scope.clock.after(1, called);
    scope.network.handle('protocol', { maxRequestBytes: 0 }, called);
    scope.network.subscribe('topic', { validate: called, onMessage: called });
    scope.network.listen({ peerConnected: called });
  };
  register();
  expect([base.clock.pending, network.wire.takesPart('topic')]).toEqual([1, true]);
  closing.abort();
  register();
  expect([base.clock.pending, network.wire.takesPart('topic')]).toEqual([0, false]);
  const request = { peer: 'other' as PeerId, bytes: new Uint8Array(), signal: closing.signal };
  network.wire.connect(request.peer);
  await expect(network.wire.serve('protocol', request)).rejects.toMatchObject({ code: 'SWARM_REFUSED' });
  expect(called).not.toHaveBeenCalled();
});
