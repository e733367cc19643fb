// One of six hosts tries to delay the downloads of the others. It has one certificate, and any number of connections,
// addresses and uncertified keys. Each test checks that the downloads finish, and counts how much the attacker
// gets. packages/tracker/test/scheduler/storms.test.ts bounds the scheduler's delays on a virtual clock.
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { connect, createServer, type AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { chunkOffset, segmentCount, type PackId, type PeerId } from '@quarry/content';
import { ban, changeLimits } from '@quarry/daemon';
import { certify, createIdentity, parseAddress, type Credentials } from '@quarry/network';
import { until, type GatewayNode } from '@quarry/rig';
import { systemClock, systemRandom } from '@quarry/runtime';
import { segmentChannel } from '@quarry/tracker/decisions';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { openUnnamedStream, startRawNode } from '../../packages/network/test/nodes.ts';
import { PRIORITIZE } from '../../packages/transfer/src/blocks.ts';
import { connectRaw, encodeRequest } from '../../packages/transfer/test/support/raw-peer.ts';
import { downloadsCorrectly, originBytesOf, usesTracker, type Daemon } from './support/daemon-steps.ts';
import { floods, needOf, newId, noUpdate, pretendToRead, range, serveAt } from './support/hostile-acts.ts';
import { startAttackedSite, type AttackedSite, type JoinedHost } from './support/hostile-host.ts';
import { readPublicMetadata } from './support/hostile-queries.ts';
import { newImage, type GlanceImage } from './support/small-glance.ts';

/** The link speed of an honest host. */
const BYTES_PER_SECOND = 2e6;
const RETRY_MS = 20;
const cached = newImage(1);
/** One image for each test. */
const unused = range(9).map(() => newImage(8));
const afterwards = range(4).map(() => newImage(2));

let site: AttackedSite;
let nodes: GatewayNode[];
let daemons: Daemon[];

beforeAll(async () => {
  site = await startAttackedSite([cached, ...unused, ...afterwards]);
  await site.seeder.client.call(changeLimits, { originBytesPerSecond: BYTES_PER_SECOND, isClusterWide: true });
  const flags = ['--upload-rate', `${BYTES_PER_SECOND}B/s`];
  nodes = await Promise.all(range(4).map((at) => site.startNode(`node-${at}`, flags)));
  daemons = [site.seeder, ...nodes];
  await expectDownloads(cached);
});
afterAll(() => site?.stop());

async function expectCorrect(image: GlanceImage): Promise<void> {
  expect(await Promise.all(nodes.map((node) => downloadsCorrectly(node, image)))).toEqual(nodes.map(() => true));
}

/** A node turns to Glance after a minute without data. */
async function expectDownloads(image: GlanceImage): Promise<void> {
  for (const node of nodes) await usesTracker(node, site.seeder.id);
  const before = await Promise.all(nodes.map(originBytesOf));
  await expectCorrect(image);
  expect(await Promise.all(nodes.map(originBytesOf))).toEqual(before);
}

/**
 * Runs the downloads beside an attack that costs CPU time. On a slow machine, the work that the limits allow can delay
 * the seeder's heartbeats until a node turns to Glance, so only the downloads after the attack must do without it.
 */
async function expectDownloadsDespite(image: GlanceImage, attacks: readonly Promise<unknown>[]): Promise<void> {
  await Promise.all([expectCorrect(image), ...attacks]);
  await expectDownloads(afterwards.pop() as GlanceImage);
}

/** Collects what every host is allowed to know: the chunks of a public image, and the data ports of all hosts. */
async function prepareAttack() {
  const image = unused.pop() as GlanceImage;
  for (const node of nodes) await usesTracker(node, site.seeder.id);
  const spy = await site.hostile.join(site.seeder);
  const { credentials, peer } = spy;
  const { pack, descriptor } = await readPublicMetadata(spy, site.seeder, image);
  const ofCached = await readPublicMetadata(spy, site.seeder, cached);
  const dataPortOf = (id: string): number => Number(spy.members.get(id)?.dataAddresses[0]?.split(':').at(-1));
  const ports = daemons.map(({ id }) => ({ peer: id as PeerId, port: dataPortOf(id) }));
  await spy.network.close();
  let isOver = false;
  onTestFinished(async () => {
    isOver = true;
    await site.hostile.close();
    // An offline host would keep its share of the seeder's limit.
    await site.seeder.client.call(ban, { peer, reason: 'compromised', isClusterWide: true });
  });
  /** Runs `width` concurrent loops until the test ends. */
  const repeat = (width: number, act: () => Promise<unknown>): void => {
    const loop = async (): Promise<void> => {
      while (!isOver) await act().catch(() => sleep(RETRY_MS)); // the daemons reject many attempts
    };
    for (const _ of range(width)) void loop();
  };
  const rejoin = (options = {}) => site.hostile.join(site.seeder, { ...options, credentials, address: newAddress() });
  /** Rejoins the tracker from a new address whenever `act` has finished or the tracker has closed the session. */
  const inSessions = (options: object, act: (host: JoinedHost) => Promise<unknown>): void =>
    repeat(1, async () => {
      const host = await rejoin(options);
      if (!isOver) await Promise.race([host.closed, act(host)]);
      await host.network.close();
    });
  const segments = range(segmentCount(descriptor.chunkCount));
  const isRunning = (): boolean => !isOver;
  return { image, credentials, pack, descriptor, segments, ofCached, ports, repeat, rejoin, inSessions, isRunning };
}

const newAddress = (): string => `127.${[...randomBytes(3)].map((byte) => 1 + (byte % 254)).join('.')}`;
const portOf = ({ address }: Daemon): number => Number(address.split('/')[4]);

test('a host gains little by reading over many connections and marking every request as urgent', async () => {
  const { image, credentials, ofCached, ports, repeat, isRunning } = await prepareAttack();
  const { pack, descriptor } = ofCached;
  const honest = await site.hostile.start();
  const setRates = async (rate: number): Promise<void> => {
    await site.seeder.client.call(changeLimits, { originBytesPerSecond: rate, isClusterWide: true });
    await nodes[0]?.client.call(changeLimits, { uploadBytesPerSecond: rate });
  };
  /** No response ends during the comparison, so the source's choices do not depend on this process's speed. */
  const compareShares = async (port: (typeof ports)[number]): Promise<number> => {
    const greedy = await Promise.all(range(12).map(() => connectRaw(credentials, port)));
    const modest = await Promise.all(range(4).map(() => connectRaw(honest.credentials, port)));
    const received = { greedy: 0, modest: 0 };
    const request = async (name: keyof typeof received, connections: typeof greedy): Promise<void> => {
      for (const { socket } of connections) {
        socket.removeAllListeners('readable').on('data', ({ length }: Buffer) => (received[name] += length));
        socket.resume().write(encodeRequest({ pack, isUrgent: name === 'greedy' }));
      }
      await until(() => received[name] > 0);
    };
    await request('greedy', greedy);
    await request('modest', modest);
    Object.assign(received, { greedy: 0, modest: 0 });
    await until(() => received.greedy + received.modest > 500e3);
    for (const { socket } of [...greedy, ...modest]) socket.destroy();
    return received.greedy / received.modest;
  };
  // At a low rate, even a slow machine takes one turn at a time. The seeder has a quota, and a node an upload limit.
  await setRates(80e3);
  const ratios = await Promise.all(ports.slice(0, 2).map(compareShares)).finally(() => setRates(BYTES_PER_SECOND));
  // Turns for each peer give about 1x, and turns for each connection 3x, or 11x with the urgent ones.
  for (const ratio of ratios) expect(ratio).toBeLessThan(5);

  const responses = ports.map((port) => {
    const count = { started: 0 };
    repeat(12, async () => {
      const { socket, read } = await connectRaw(credentials, port);
      while (!socket.destroyed && isRunning()) {
        socket.write(encodeRequest({ pack, mask: Uint8Array.of(0x03), isUrgent: true }));
        count.started += Number((await read(chunkOffset(descriptor, 2))).length > 0);
      }
      socket.destroy();
    });
    return count;
  });
  await until(() => responses.every(({ started }) => started > 0));
  await expectDownloads(image);
});

test('hosts answer a flood of tiny requests, and close a connection that sends only tiny writes', async () => {
  const { image, credentials, ports } = await prepareAttack();
  const flood = async (port: (typeof ports)[number]): Promise<void> => {
    const { socket, read } = await connectRaw(credentials, port);
    const request = encodeRequest({ pack: newId<PackId>(), skipsMissing: true, isUrgent: true });
    const isAnswered = async (): Promise<boolean> => {
      socket.write(request);
      return (await read(4)).length > 0;
    };
    for (const _ of range(100)) expect(await isAnswered()).toBe(true);
    for (let piece = 0; piece < 1024 && !socket.destroyed; piece += 1)
      await new Promise((resolve) => socket.write(PRIORITIZE, resolve));
    expect(await isAnswered().finally(() => socket.destroy())).toBe(false);
  };
  await expectDownloadsDespite(
    image,
    ports.flatMap((port) => range(12).map(() => flood(port))),
  );
});

/** Advertises the image, and resolves to what the attacker has sent by the end of the downloads. */
async function offerImage(bytesPerSecond: number, { reconnects = false } = {}) {
  const { image, pack, descriptor, segments, inSessions } = await prepareAttack();
  const { serve, sent } = serveAt(bytesPerSecond, descriptor, image.bytes);
  const advertised = Promise.withResolvers<void>();
  inSessions({ serve }, async (host) => {
    host.update(segmentChannel, { ...noUpdate, holdings: [{ pack, whole: segments, partial: [] }] });
    await host.sync();
    advertised.resolve();
    if (!reconnects) return await host.closed;
    await until(() => host.dataRequests.length > 0 || !host.isOpen());
    // Leave before the tracker would consider the streams stalled.
    await sleep(2000, undefined, { ref: false });
  });
  await advertised.promise;
  await expectDownloads(image);
  expect(sent.requests).toBeGreaterThan(0);
  return { requestsPerSegment: sent.requests / segments.length, imagesSent: sent.bytes / image.bytes.length };
}

test('hosts stop asking a source that sends nothing, although it reconnects from a new address', async () => {
  expect((await offerImage(0, { reconnects: true })).requestsPerSegment).toBeLessThanOrEqual(nodes.length);
});

test('hosts replace a source that sends at a tenth of the link speed', async () => {
  expect((await offerImage(BYTES_PER_SECOND / 10)).imagesSent).toBeLessThan(1);
});

test('hosts share what they receive from a source that sends at a third of the link speed', async () => {
  expect((await offerImage(BYTES_PER_SECOND / 3)).imagesSent).toBeLessThan(2);
});

test("hosts do not wait for a reader that accepts the tracker's assignments and never forwards any data", async () => {
  const { image, pack, segments, inSessions } = await prepareAttack();
  const assigned = Promise.withResolvers<void>();
  inSessions({}, async (host) => {
    const streams = pretendToRead(host, (ms) => Math.min(999, ms / 4));
    host.update(segmentChannel, { ...noUpdate, needs: [needOf(pack, segments)] });
    await until(() => streams.size > 0 || !host.isOpen());
    if (streams.size > 0) assigned.resolve();
    await sleep(3000, undefined, { ref: false });
  });
  await assigned.promise;
  await expectDownloads(image);
});

test('the tracker closes the session of a host that floods it, and refuses it at a new address', async () => {
  const { image, rejoin } = await prepareAttack();
  const floodUntilRefused = async (): Promise<boolean> => {
    // A second attempt is only needed if the credit has recovered during a long pause of this process.
    for (const _ of range(3)) {
      const host = await rejoin();
      if (host.members.size === 0) return true;
      for (let round = 0; round < 16 && host.isOpen(); round += 1) {
        for (const flood of Object.values(floods)) flood(host);
        await host.sync();
      }
      expect(host.isOpen()).toBe(false);
      await host.network.close();
    }
    return false;
  };
  await expectDownloadsDespite(image, [expect(floodUntilRefused()).resolves.toBe(true)]);
});

test('each port answers 20 handshakes per second from changing addresses, and still admits members', async () => {
  const { image, credentials, ports } = await prepareAttack();
  const keys = [credentials, await inventCredentials(credentials)];
  /** Starts 500 handshakes of each kind at once, and resolves once the daemon has answered or dropped them all. */
  const flood = async (port: number, openings: readonly Buffer[]): Promise<void> => {
    const beganMs = systemClock.now();
    const answeredAtMs: number[] = [];
    const open = (bytes: Buffer): Promise<unknown> => {
      const socket = connect({ host: '127.0.0.1', port, localAddress: newAddress() });
      socket.on('error', () => {}).write(bytes);
      socket.on('data', () => {
        if (socket.bytesRead <= 64) return; // libp2p's first response only confirms the protocol
        answeredAtMs.push(systemClock.now() - beganMs);
        socket.resetAndDestroy();
      });
      return new Promise((resolve) => socket.once('close', resolve));
    };
    await Promise.all(range(500).flatMap(() => openings.map(open)));
    expect(answeredAtMs.length).toBeGreaterThan(0);
    // The burst is 128. A slower machine can only answer later.
    expect(answeredAtMs.filter((ms, earlier) => earlier > 128 + (20 * ms) / 1000)).toEqual([]);
  };
  const floodBothPorts = async (daemon: Daemon, data: (typeof ports)[number]): Promise<void> => {
    const openings = await Promise.all(keys.map((own) => recordTlsOpening(own, data)));
    const newcomer = await site.hostile.start();
    await Promise.all([
      flood(portOf(daemon), [noiseOpening()]),
      flood(data.port, openings),
      connectRaw(newcomer.credentials, data).then(({ socket }) => socket.destroy()),
      until(() => readPublicMetadata(newcomer, daemon, cached).then(Boolean)),
    ]);
  };
  const flooding = ports.slice(0, 2).map((data, at) => floodBothPorts(daemons[at] as Daemon, data));
  await expectDownloadsDespite(image, flooding);
});

test('hosts close a connection that endlessly proposes unknown protocols, before or after its handshake', async () => {
  const { image, credentials } = await prepareAttack();
  const { libp2p } = await startRawNode(credentials);
  const PROPOSALS = 80_000;
  const proposals = Buffer.from(`\u0013/multistream/1.0.0\n${'\u0002a\n'.repeat(PROPOSALS)}`);
  const propose = async (daemon: Daemon): Promise<void> => {
    const socket = connect({ host: '127.0.0.1', port: portOf(daemon), localAddress: newAddress() });
    socket.on('error', () => {}).write(proposals);
    await new Promise((resolve) => socket.resume().once('close', resolve));
    expect(socket.bytesRead).toBeLessThan(4096);

    const connection = await libp2p.dial(parseAddress(daemon.address), { force: true });
    const stream = await openUnnamedStream(connection);
    let refusals = 0;
    stream.addEventListener('message', ({ data }) => (refusals += data.byteLength / '\u0003na\n'.length));
    stream.send(proposals);
    await until(() => connection.status !== 'open' || refusals >= PROPOSALS / 2);
    expect(refusals).toBeLessThan(PROPOSALS / 2);
  };
  await expectDownloadsDespite(image, daemons.map(propose));
});

async function inventCredentials({ certificate, cluster }: Credentials): Promise<Credentials> {
  const identity = await createIdentity(systemRandom);
  return { ...(await certify(identity, certificate, identity)), cluster };
}

/**
 * Returns the bytes that select Noise and start its handshake. Responding costs the listener two key agreements and a
 * signature.
 */
function noiseOpening(): Buffer {
  return Buffer.concat([Buffer.from('\u0013/multistream/1.0.0\n\u0007/noise\n\u0000\u0020'), randomBytes(32)]);
}

/** Records the first TLS handshake message for a data port. Replaying the message costs the sender nothing. */
async function recordTlsOpening(own: Credentials, { peer }: Parameters<typeof connectRaw>[1]) {
  const recorded = Promise.withResolvers<Buffer>();
  const server = createServer((socket) => socket.once('data', recorded.resolve).once('data', () => socket.destroy()));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  await connectRaw(own, { peer, port: (server.address() as AddressInfo).port }).catch(() => {}); // never completes
  server.close();
  return await recorded.promise;
}
