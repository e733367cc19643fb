import type { PeerId } from '@quarry/content';
import { createIdentity, createLibp2pNetwork } from '@quarry/network';
import { createVirtualClock, silentLogger, systemRandom } from '@quarry/runtime';
import type { Member } from '@quarry/tracker';
import { describe, expect, onTestFinished, test } from 'vitest';
import { newCredentials } from '../../../network/test/nodes.ts';
import { reportRequest } from '../../src/cluster/peer-call-messages.ts';
import { createPeerCalls } from '../../src/cluster/peer-calls.ts';
import type { PeerHandlers } from '../../src/cluster/peer-calls.ts';

const publisher = await createIdentity(systemRandom);
const code = (name: string) => ({ code: `SWARM_${name}` });

/** Starts three hosts that know each other's addresses but are not yet connected. Only `target` has handlers. */
async function start(handlers: Partial<PeerHandlers>) {
  const clock = createVirtualClock();
  const members = new Map<PeerId, Member>();
  const add = async () => {
    const base = { clock, logger: silentLogger };
    const credentials = await newCredentials();
    const listen = ['/ip4/127.0.0.1/tcp/0'];
    const network = await createLibp2pNetwork({ ...base, ...credentials, random: systemRandom }, { listen });
    onTestFinished(() => network.close());
    members.set(network.peerId, { addresses: network.addresses() } as Member);
    const client = { members: () => members };
    const calls = createPeerCalls({ clock, network, client });
    return { ...calls, network, peer: network.peerId };
  };
  const [caller, target, outsider] = [await add(), await add(), await add()];
  target.handle(handlers);
  return { clock, caller, target, outsider };
}

describe('report requests', () => {
  test('sends a report only to an authorized peer, and makes refused and unknown reports indistinguishable', async () => {
    const { caller, target, outsider } = await start({
      onReport: async (report, query, { peer }) =>
        peer === caller.peer && report === 'fetches' ? [query, 'Zürich'] : undefined,
    });
    for (const query of [{ image: 'a' }, null])
      expect(await caller.requestReport(target.peer, 'fetches', query)).toEqual([query, 'Zürich']);
    const refusals = [
      outsider.requestReport(target.peer, 'fetches', {}),
      outsider.requestReport(target.peer, 'nothing', {}),
      caller.requestReport(outsider.peer, 'fetches', {}),
    ];
    for (const error of await Promise.all(refusals.map((refusal) => refusal.catch((cause: unknown) => cause))))
      expect(error).toMatchObject({
        ...code('REFUSED'),
        message: expect.stringMatching(/^the peer refused the request "[a-z-]+"\. It may be busy, or its version/),
      });
  });

  test('does not send an oversized report, and does not pass an invalid query to the handler', async () => {
    let calls = 0;
    const { caller, target } = await start({ onReport: async () => String((calls += 1)).padEnd(2 ** 20) });
    await expect(caller.requestReport(target.peer, 'fetches', 'x'.repeat(4095))).rejects.toThrow(RangeError);
    await expect(caller.requestReport(target.peer, '', {})).rejects.toThrow(TypeError);
    await expect(caller.requestReport(target.peer, 'fetches', undefined)).rejects.toThrow(TypeError);
    await expect(caller.requestReport(target.peer, 'fetches', {})).rejects.toMatchObject(code('UNREACHABLE'));
    for (const query of ['', '{}\0', '"\xff"']) {
      const request = reportRequest.encode({ report: 'fetches', query: Buffer.from(query, 'latin1') });
      await expect(caller.network.call(target.peer, 'report', request, { maxBytes: 9 })).rejects.toThrow();
    }
    expect(calls).toBe(1);
  });

  test('rejects a report that is not valid JSON', async () => {
    const network = { dial: async () => {}, handle: () => () => {}, call: async () => Buffer.from('{"a"') };
    const deps = { clock: createVirtualClock() };
    const calls = createPeerCalls({ ...deps, network, client: { members: () => new Map() } });
    await expect(calls.requestReport(publisher.peerId, 'fetches', {})).rejects.toMatchObject(code('BAD_MESSAGE'));
  });
});

test('operator requests are rate-limited per peer, and are refused by a host that has no handler', async () => {
  const { clock, caller, target, outsider } = await start({ onMemberRequest: async ({ peer }) => Buffer.from(peer) });
  const send = async (from = caller, to = target) =>
    Buffer.from(await from.callMember(to.peer, Uint8Array.of(1))).toString();
  for (let i = 0; i < 32; i += 1) expect(await send()).toBe(caller.peer);
  await expect(send()).rejects.toMatchObject(code('REFUSED'));
  expect(await send(outsider)).toBe(outsider.peer);
  await clock.advance(250);
  expect(await send()).toBe(caller.peer);
  await expect(send(caller, outsider)).rejects.toMatchObject(code('REFUSED'));
});
