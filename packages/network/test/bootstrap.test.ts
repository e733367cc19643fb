import type { PeerId } from '@quarry/content';
import { createSeededRandom, createVirtualClock, silentLogger, systemRandom } from '@quarry/runtime';
import { describe, expect, test } from 'vitest';
import type { VirtualClock } from '@quarry/runtime';
import { createIdentity } from '../src/identity.ts';
import { keepDialing } from '../src/keep-dialing.ts';
import { SwarmError } from '../src/swarm-error.ts';
import { connected, disconnected, startNode } from './nodes.ts';

const peer = 'somebody' as PeerId;

describe('bootstrap addresses', () => {
  test('dials a bootstrap address until a peer responds, and again after each disconnect', async () => {
    const identity = await createIdentity(systemRandom);
    const first = await startNode({}, { identity });
    const listen = [first.addresses()[0]?.replace(/\/p2p\/.*/, '') ?? ''];
    await first.close();
    const node = await startNode({ bootstrap: listen, redialFirstMs: 10, redialMaxMs: 50 });
    for (const _restart of [1, 2, 3]) {
      const there = await startNode({ listen }, { identity });
      await connected(node, there.peerId);
      await there.close();
      await disconnected(node, there.peerId);
    }
  });

  test('does not report a banned bootstrap peer as unreachable', async () => {
    const [lost, other] = [await startNode(), await startNode()];
    const bootstrap = [...lost.addresses(), ...other.addresses()];
    await lost.close();
    const node = await startNode({ bootstrap, redialFirstMs: 10, redialMaxMs: 20 });
    await expect.poll(() => node.unreachable().size).toBe(1);
    node.ban(lost.peerId, 'removed');
    await expect.poll(() => node.unreachable().size).toBe(0);
  });

  test('skips bootstrap addresses that belong to the node itself', async () => {
    const identity = await createIdentity(systemRandom);
    const other = await startNode();
    const probe = await startNode();
    const listen = [probe.addresses()[0]?.replace(/\/p2p\/.*/, '') ?? ''];
    await probe.close();
    const node = await startNode(
      {
        listen,
        bootstrap: [...listen, `${listen[0]}/p2p/${identity.peerId}`, ...other.addresses()],
        redialFirstMs: 10,
      },
      { identity },
    );
    await connected(node, other.peerId);
    expect(node.peers()).toEqual([other.peerId]);
  });
});

describe('keepDialing', () => {
  const run = (dial: (clock: VirtualClock) => Promise<PeerId | undefined>) => {
    const clock = createVirtualClock();
    const unreachable = new Map<string, SwarmError>();
    const ending = new AbortController();
    let lost = Promise.withResolvers<void>();
    const done = keepDialing(
      {
        clock,
        random: createSeededRandom(3),
        logger: silentLogger,
        dial: () => dial(clock),
        disconnected: async () => {
          await lost.promise;
          lost = Promise.withResolvers();
        },
        unreachable,
      },
      '/ip4/192.0.2.1/tcp/1',
      { redialFirstMs: 500, redialMaxMs: 30_000, signal: ending.signal },
    );
    return {
      clock,
      unreachable,
      lose: () => lost.resolve(),
      stop: async () => {
        ending.abort(new Error('closing'));
        await done;
      },
    };
  };

  test('redials with jittered exponential backoff up to the maximum delay', async () => {
    const atMs: number[] = [];
    const { clock, stop } = run(async (time) => {
      atMs.push(time.now());
      throw new Error('connection refused');
    });
    await clock.advance(300_000);
    const pauses = atMs.slice(1).map((at, i) => at - (atMs[i] ?? 0));
    expect(new Set(pauses).size).toBe(pauses.length);
    for (const [i, pause] of pauses.entries()) {
      const cap = Math.min(30_000, 500 * 2 ** i);
      expect(pause).toBeGreaterThanOrEqual(cap / 2);
      expect(pause).toBeLessThanOrEqual(cap);
    }
    await stop();
    expect(clock.pending).toBe(0);
  });

  test('resets the redial backoff after a successful connection', async () => {
    let dials = 0;
    const { clock, lose, stop } = run(async () => {
      dials += 1;
      if (dials % 8 !== 0) throw new Error('connection refused');
      return peer;
    });
    await clock.advance(100_000);
    expect(dials).toBe(8);
    await clock.advance(1_000_000);
    expect(dials).toBe(8);
    lose();
    await clock.advance(500);
    expect(dials).toBe(9);
    await stop();
  });

  test('backs off and reports SWARM_REFUSED when the peer closes each connection immediately', async () => {
    let dials = 0;
    const { clock, lose, stop, unreachable } = run(async () => {
      dials += 1;
      return peer;
    });
    for (let second = 0; second < 60; second += 1) {
      lose();
      await clock.advance(1000);
    }
    expect(dials).toBeLessThan(10);
    expect([...unreachable.values()]).toMatchObject([{ code: 'SWARM_REFUSED' }]);
    await stop();
  });

  test("stops redialing when the address turns out to be the node's own", async () => {
    const { clock } = run(async () => undefined);
    await clock.advance(1);
    expect(clock.pending).toBe(0);
  });

  test("no longer reports an unreachable address once it turns out to be the node's own", async () => {
    const { clock, unreachable } = run(async (time) => {
      if (time.now() < 10_000) throw new SwarmError('SWARM_REFUSED', 'connection refused');
      return undefined;
    });
    await clock.advance(1);
    expect(unreachable.size).toBe(1);
    await clock.advance(60_000);
    expect(unreachable.size).toBe(0);
  });
});
