import {
  createManifestBuilder,
  decodeImageRecord,
  domain,
  encodeImageRecord,
  fixed64k,
  imageRef,
  signImageRecord,
} from '@quarry/content';
import type { PeerId } from '@quarry/content';
import { createIdentity, createLibp2pNetwork, generateClusterKey, parseClusterKey } from '@quarry/network';
import { createVirtualClock, silentLogger, systemRandom } from '@quarry/runtime';
import type { Member } from '@quarry/tracker';
import { describe, expect, onTestFinished, test } from 'vitest';
import { reportRequest } from '../../src/cluster/peer-call-messages.ts';
import { createPeerCalls } from '../../src/cluster/peer-calls.ts';
import type { ReplicaRequest, ReplicaState, PeerHandlers } from '../../src/cluster/peer-calls.ts';

const clusterKey = parseClusterKey(generateClusterKey(systemRandom));
const publisher = await createIdentity(systemRandom);
const code = (name: string) => ({ code: `SWARM_${name}` });

async function imageOf(name: string, letter: string) {
  const owner = domain('project:p1');
  const hash = { algorithm: 'sha256', value: letter.repeat(64) } as const;
  const builder = createManifestBuilder({ domain: owner, cutter: fixed64k });
  builder.addZeros(65_536);
  const manifest = builder.build({ hash });
  const fields = {
    ref: imageRef(name),
    imageBytes: 65_536,
    hash,
    domain: owner,
    manifest: manifest.id,
    publishedAtMs: 1,
  };
  return { manifest, fields, record: await signImageRecord(fields, publisher) };
}

const [image, other, tombstoned] = [await imageOf('one', 'a'), await imageOf('two', 'b'), await imageOf('gone', 'c')];

/** Three hosts that know each other's addresses and are not connected. Only `target` has handlers. */
async function start(handlers: Partial<PeerHandlers>) {
  const clock = createVirtualClock();
  const members = new Map<PeerId, Member>();
  const add = async () => {
    const base = { clock, logger: silentLogger };
    const identity = await createIdentity(systemRandom);
    const listen = ['/ip4/127.0.0.1/tcp/0'];
    const network = await createLibp2pNetwork({ ...base, identity, clusterKey, random: systemRandom }, { listen });
    onTestFinished(() => network.close());
    members.set(network.peerId, { addresses: network.addresses() } as Member);
    const client = { members: () => members };
    const calls = createPeerCalls({
      ...base,
      network,
      client,
      isSigned: (record) => Buffer.compare(record.publisher, publisher.publicKey) === 0,
      hasTombstone: ({ ref }) => ref === tombstoned.record.ref,
    });
    return { ...calls, network, peer: network.peerId };
  };
  const [caller, target, curious] = [await add(), await add(), await add()];
  target.handle(handlers);
  return { clock, caller, target, curious };
}

describe('a member that is asked to hold an image', () => {
  test('receives the record and the manifest, and reports its progress only to that caller', async () => {
    const requests: ReplicaRequest[] = [];
    const state: ReplicaState = { kind: 'fetching', wantedBytes: 2 ** 40, presentBytes: 5 };
    const states = [state];
    const { caller, target, curious } = await start({
      onReplicate: (request) => (requests.push(request), { kind: 'accepted' }),
      replicaState: async () => states.shift(),
    });
    const { record, manifest } = image;
    expect(await caller.requestReplica(target.peer, image)).toEqual({ kind: 'accepted' });
    expect(requests).toEqual([{ record: decodeImageRecord(encodeImageRecord(record)), manifest, from: caller.peer }]);
    expect(await curious.replicaStatus(target.peer, manifest.id)).toBeUndefined();
    expect(await caller.replicaStatus(target.peer, other.manifest.id)).toBeUndefined();
    expect(await caller.replicaStatus(target.peer, manifest.id)).toEqual(state);
    expect(await caller.replicaStatus(target.peer, manifest.id)).toBeUndefined();
  });

  test('may refuse, with a reason that fits one line, and refuses without a handler', async () => {
    const { caller, target, curious } = await start({
      onReplicate: () => ({ kind: 'refused', reason: `no\nroom ${'ü'.repeat(200)}` }),
      replicaState: () => ({ kind: 'complete', wantedBytes: 1, presentBytes: 1 }),
    });
    expect(await caller.requestReplica(target.peer, image)).toEqual({
      kind: 'refused',
      reason: `no room ${'ü'.repeat(123)}`,
    });
    expect(await caller.replicaStatus(target.peer, image.manifest.id)).toBeUndefined();
    expect(await caller.requestReplica(curious.peer, image)).toMatchObject({ kind: 'refused' });
  });

  test('does not take what is not signed, does not fit the manifest, or was tombstoned', async () => {
    const { caller, target } = await start({ onReplicate: () => ({ kind: 'accepted' }) });
    const send = (record = image.record, manifest = image.manifest) =>
      caller.requestReplica(target.peer, { record, manifest });
    await expect(send({ ...image.record, publishedAtMs: 5 })).rejects.toMatchObject(code('UNREACHABLE'));
    await expect(send(image.record, other.manifest)).rejects.toMatchObject(code('UNREACHABLE'));
    for (const wrong of [{ hash: other.fields.hash }, { imageBytes: 1 }, { domain: domain('project:p2') }])
      expect(await send(await signImageRecord({ ...image.fields, ...wrong }, publisher))).toMatchObject({
        kind: 'refused',
      });
    const offer = await signImageRecord(image.fields, await createIdentity(systemRandom));
    expect(await send(offer)).toEqual({ kind: 'refused', reason: expect.stringContaining('no seeder') });
    expect(await send(tombstoned.record, tombstoned.manifest)).toEqual({
      kind: 'refused',
      reason: 'the image was withdrawn',
    });
  });

  test('is released once and only by the caller', async () => {
    const released: string[] = [];
    const { caller, target, curious } = await start({
      onReplicate: () => ({ kind: 'accepted' }),
      onRelease: (id) => released.push(id) > 0,
    });
    const manifest = image.manifest.id;
    await caller.requestReplica(target.peer, image);
    expect(await curious.releaseReplica(target.peer, manifest)).toBe(false);
    expect(await caller.releaseReplica(target.peer, manifest)).toBe(true);
    expect(await caller.releaseReplica(target.peer, manifest)).toBe(false);
    expect(released).toEqual([manifest]);
  });

  test('that has stopped or is unknown causes an error, and not an answer', async () => {
    const { caller, target } = await start({});
    await target.network.close();
    for (const peer of [target.peer, publisher.peerId])
      await expect(caller.requestReplica(peer, image)).rejects.toMatchObject(code('UNREACHABLE'));
  });
});

describe('a report', () => {
  test('is sent to an authorised peer, and other peers cannot tell a refused report from an unknown one', async () => {
    const { caller, target, curious } = await start({
      onReport: async (report, query, { peer }) =>
        peer === caller.peer && report === 'fetches' ? [query, 'Zürich'] : undefined,
    });
    for (const query of [{ image: 'a' }, null])
      expect(await caller.requestReport(target.peer, 'fetches', query)).toEqual([query, 'Zürich']);
    const refusals = [
      curious.requestReport(target.peer, 'fetches', {}),
      curious.requestReport(target.peer, 'nothing', {}),
      caller.requestReport(curious.peer, 'fetches', {}),
    ];
    for (const error of await Promise.all(refusals.map((refusal) => refusal.catch((cause: unknown) => cause))))
      expect(error).toMatchObject({
        ...code('REFUSED'),
        message: expect.stringMatching(/^the peer refused the request "[a-z-]+"\. It may be busy, or its version/),
      });
  });

  test('that is too large is not sent, and an invalid query reaches no handler', async () => {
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

  test('that is not JSON is an error', async () => {
    const network = { dial: async () => {}, handle: () => () => {}, call: async () => Buffer.from('{"a"') };
    const deps = { clock: createVirtualClock(), logger: silentLogger, isSigned: () => true, hasTombstone: () => false };
    const calls = createPeerCalls({ ...deps, network, client: { members: () => new Map() } });
    await expect(calls.requestReport(publisher.peerId, 'fetches', {})).rejects.toMatchObject(code('BAD_MESSAGE'));
  });
});

test("an operator's request is answered up to a limit for each peer, and is refused without a handler", async () => {
  const { clock, caller, target, curious } = await start({ onMemberRequest: async ({ peer }) => Buffer.from(peer) });
  const send = async (from = caller, to = target) =>
    Buffer.from(await from.callMember(to.peer, Uint8Array.of(1))).toString();
  for (let i = 0; i < 32; i += 1) expect(await send()).toBe(caller.peer);
  await expect(send()).rejects.toMatchObject(code('REFUSED'));
  expect(await send(curious)).toBe(curious.peer);
  await clock.advance(250);
  expect(await send()).toBe(caller.peer);
  await expect(send(caller, curious)).rejects.toMatchObject(code('REFUSED'));
});
