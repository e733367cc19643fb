import { createVirtualClock, untilAborted } from '@quarry/runtime';
import { describe, expect, test } from 'vitest';
import { SwarmError } from '../src/index.ts';
import type { CallHandler, Libp2pNetwork } from '../src/index.ts';
import { bytes, disconnected, pattern, roundTrip, startNode, startPair, text, until } from './nodes.ts';

const SMALL = { maxRequestBytes: 10, maxBytes: 10 };
const echo: CallHandler = async (request) => request.bytes;
const code = (name: string) => ({ code: `SWARM_${name}` });

/** Registers handlers that respond only when the test tells them to. Returns the calls they have received. */
function handleSlowly(node: Libp2pNetwork, ...names: string[]) {
  const calls: { readonly signal: AbortSignal; readonly answer: () => void }[] = [];
  for (const name of names)
    node.handle(
      name,
      SMALL,
      ({ signal }) => new Promise((done) => calls.push({ signal, answer: () => done(bytes('')) })),
    );
  return calls;
}

describe.for(['a peer', 'the host itself'])('calls to %s', (target) => {
  const start = async (...args: Parameters<typeof startPair>) => {
    if (target === 'a peer') return await startPair(...args);
    const node = await startNode(...args);
    return [node, node] as const;
  };

  test("delivers requests of any size to the handler, along with the caller's peer ID", async () => {
    const [one, other] = await start();
    const callers = new Set<string>();
    other.handle('echo', { maxRequestBytes: 3e6 }, (request) => (callers.add(request.peer), echo(request)));
    for (const size of [0, 1, 128, 65_536, 262_144, 3e6]) {
      const answer = await one.call(other.peerId, 'echo', pattern(size), { maxBytes: size });
      expect(Buffer.compare(answer, pattern(size))).toBe(0);
    }
    expect([...callers]).toEqual([one.peerId]);
  });

  test('reports each kind of call failure with its own error code, and still serves the next call', async () => {
    const [one, other] = await start();
    const call = (name: string, size = 1) => one.call(other.peerId, name, new Uint8Array(size), SMALL);
    other.handle('echo', SMALL, echo);
    other.handle('removed', SMALL, echo)();
    other.handle('throws', SMALL, () => Promise.reject(new Error('secret')));
    other.handle('refuses', SMALL, () => Promise.reject(new SwarmError('SWARM_REFUSED', 'secret')));
    other.handle('long', SMALL, async () => new Uint8Array(11));
    const errors = await Promise.all(
      [call('removed'), call('refuses'), call('echo', 11), call('echo', 2e6), call('throws'), call('long')].map((one) =>
        one.catch((error: unknown) => error),
      ),
    );
    expect(errors).toMatchObject(['REFUSED', 'REFUSED', 'REFUSED', 'REFUSED', 'UNREACHABLE', 'TOO_LARGE'].map(code));
    expect(String(errors)).not.toContain('secret');
    expect(await call('echo', 10)).toHaveLength(10);
    expect(() => other.handle('echo', SMALL, echo)).toThrow(TypeError);
  });

  test.for(['is canceled', 'stalls', 'is interrupted by close()'])(
    "rejects a call that %s, and aborts the handler's signal",
    async (how) => {
      const clock = createVirtualClock();
      const [one, other] = await start({}, { clock });
      const calls = handleSlowly(other, 'slow');
      const cancel = new AbortController();
      const result = one
        .call(other.peerId, 'slow', bytes(''), { ...SMALL, signal: cancel.signal })
        .catch((e: unknown) => e);
      await until(() => calls.length === 1);
      await clock.advance(9999);
      expect(calls[0]?.signal.aborted).toBe(false);
      if (how === 'is canceled') cancel.abort({ code: 'SWARM_MINE' });
      else await (how === 'stalls' ? clock.advance(1) : one.close());
      expect(await result).toMatchObject(
        code({ stalls: 'STALLED', 'is interrupted by close()': 'CLOSED' }[how] ?? 'MINE'),
      );
      await untilAborted(calls[0]?.signal as AbortSignal);
    },
  );
});

describe('call lifecycle', () => {
  test('sends calls in both directions over one connection, and never dials for a call', async () => {
    const [one, other] = await startPair();
    one.handle('echo', SMALL, echo);
    expect(text(await other.call(one.peerId, 'echo', bytes('hi'), SMALL))).toBe('hi');
    expect(one.traffic()).toEqual({ sentBytes: other.traffic().receivedBytes, receivedBytes: 10 });
    other.hangUp(one.peerId);
    for (const peer of [one.peerId, 'invented' as never])
      await expect(other.call(peer, 'echo', bytes(''), SMALL)).rejects.toMatchObject(code('UNREACHABLE'));
  });

  test('fails a pending call when the peer shuts down, and rejects all operations after a local close', async () => {
    const [one, other] = await startPair();
    const calls = handleSlowly(other, 'slow');
    const result = one.call(other.peerId, 'slow', bytes(''), SMALL).catch((error: unknown) => error);
    await until(() => calls.length === 1);
    const lost: string[] = [];
    other.listen({ peerDisconnected: (peer) => lost.push(peer) });
    await Promise.all([other.close(), other.close()]);
    expect(await result).toMatchObject({ ...code('UNREACHABLE'), canRetry: true });
    await disconnected(one, other.peerId);
    expect([lost, other.peers(), other.addresses(), calls[0]?.signal.aborted]).toEqual([[one.peerId], [], [], true]);
    for (const after of [
      () => other.call(one.peerId, 'slow', bytes(''), SMALL),
      () => other.dial(one.peerId, one.addresses()),
      () => other.dialAddress(one.addresses()[0] ?? ''),
      () => other.openBytes(one.peerId, '/test'),
    ])
      await expect(after()).rejects.toMatchObject(code('CLOSED'));
  });

  test("releases each call's stream and timer, so the number of calls can exceed the stream limit", async () => {
    const clock = createVirtualClock();
    const [one, other] = await startPair({}, { clock });
    other.handle('echo', SMALL, echo);
    const timers = clock.pending;
    const requests = Array.from({ length: 300 }, (_, i) => String(i));
    const answers = await Promise.all(requests.map((i) => one.call(other.peerId, 'echo', bytes(i), SMALL)));
    expect(answers.map(text)).toEqual(requests);
    await until(() => clock.pending === timers);
  });
});

describe('per-peer call limits', () => {
  test("limits a peer's concurrent calls, including canceled ones, while still serving other peers", async () => {
    const [one, other] = await startPair({ maxServedPerPeer: 2 });
    const calls = handleSlowly(other, 'a', 'b', 'c');
    const cancel = new AbortController();
    const first = one.call(other.peerId, 'a', bytes(''), { ...SMALL, signal: cancel.signal }).catch(() => {});
    await until(() => calls.length === 1);
    const rest = ['b', 'c'].map((name) => one.call(other.peerId, name, bytes(''), SMALL));
    await until(() => calls.length === 2);
    cancel.abort();
    await roundTrip(one, other);
    const third = await startNode();
    await third.dial(other.peerId, other.addresses());
    other.handle('echo', SMALL, echo);
    await third.call(other.peerId, 'echo', bytes(''), SMALL);
    expect(calls).toHaveLength(2);
    calls[0]?.answer();
    await until(() => calls.length === 3);
    for (const { answer } of calls) answer();
    await Promise.all([first, ...rest]);
  });

  test('throttles a peer that floods calls without delaying other peers', async () => {
    const clock = createVirtualClock();
    const [one, other] = await startPair({ servedPerSecond: 2 }, { clock });
    let served = 0;
    other.handle('count', SMALL, async () => bytes(String((served += 1))));
    const flood = Array.from({ length: 8 }, () => one.call(other.peerId, 'count', bytes(''), SMALL));
    await until(() => served === 4);
    await roundTrip(one, other);
    const third = await startNode();
    await third.dial(other.peerId, other.addresses());
    expect(text(await third.call(other.peerId, 'count', bytes(''), SMALL))).toBe('5');
    await clock.advance(1000);
    expect(served).toBe(7);
    await clock.advance(1000);
    await Promise.all(flood);
  });

  test("does not reset a peer's call rate limit when it reconnects", async () => {
    const clock = createVirtualClock();
    const [one, other] = await startPair({ servedPerSecond: 2 }, { clock });
    const servedAtMs: number[] = [];
    other.handle('count', SMALL, async () => bytes(String(servedAtMs.push(clock.now()))));
    for (let call = 0; call < 4; call += 1) await one.call(other.peerId, 'count', bytes(''), SMALL);
    one.hangUp(other.peerId);
    await until(() => one.peers().length + other.peers().length === 0);
    await one.dial(other.peerId, other.addresses());
    const delayed = one.call(other.peerId, 'count', bytes(''), SMALL);
    await roundTrip(one, other);
    await clock.advance(1000);
    await delayed;
    expect(servedAtMs.at(-1)).toBeGreaterThan(servedAtMs[0] ?? 0);
  });
});
