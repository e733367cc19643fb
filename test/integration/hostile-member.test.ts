// Tests a malicious host against a ban, the Glance read limit, and a seeder that is shutting down.
import { chunkLength, segmentCount } from '@quarry/content';
import type { PeerId } from '@quarry/content';
import { certify, createIdentity } from '@quarry/network';
import { startGatewayNode, until } from '@quarry/rig';
import { systemRandom } from '@quarry/runtime';
import { quotaChannel, segmentChannel } from '@quarry/tracker/decisions';
import { describe, test } from 'vitest';
import { ban, changeLimits, listBans } from '../../packages/daemon/src/control/control-api.ts';
import { PLAIN } from '../../packages/transfer/src/blocks.ts';
import { encodeRequest } from '../../packages/transfer/test/support/raw-peer.ts';
import { downloadsCorrectly, originBytesOf, statusOf, type Daemon } from './support/daemon-steps.ts';
import { noUpdate, range } from './support/hostile-acts.ts';
import { startAttackedSite, type HostileHost } from './support/hostile-host.ts';
import { readPublicMetadata } from './support/hostile-queries.ts';
import { newImage } from './support/small-glance.ts';

const [image, unseeded] = [newImage(4), newImage(4)];

describe('a malicious cluster member', () => {
  test('is blocked on both ports by one ban, even with new keys or on a host that was offline during the ban', async ({
    expect,
  }) => {
    await using world = await startAttackedSite([image]);
    const { seeder, hostile } = world;
    const node = await world.startNode('node');
    await downloadsCorrectly(node, image);
    const offline = await world.startNode('offline');
    await downloadsCorrectly(offline, image);
    await offline.kill('SIGTERM'); // a clean shutdown saves the host list
    const named = await hostile.join(seeder);
    const { pack, descriptor } = await readPublicMetadata(named, seeder, image);
    const connect = (host: HostileHost, { id }: Daemon) =>
      host.connectData({ peer: id as PeerId, dataAddresses: [], ...named.members.get(id) });
    const getsChunk = async (connection: Awaited<ReturnType<typeof connect>>): Promise<boolean> => {
      connection.socket.write(encodeRequest({ pack, mask: Uint8Array.of(1) }));
      return (await connection.read(4 + chunkLength(descriptor, 0)))[0] === PLAIN;
    };
    /**
     * Returns, for the seeder and the node, whether the host can obtain an image record and whether it can obtain a
     * chunk.
     */
    const access = (host: HostileHost): Promise<boolean[]> =>
      Promise.all(
        [seeder, node]
          .flatMap((daemon) => [
            readPublicMetadata(host, daemon, image).then(Boolean),
            connect(host, daemon).then(getsChunk),
          ])
          .map((attempt) => attempt.catch(() => false)),
      );
    const [all, none] = [range(4).map(() => true), range(4).map(() => false)];
    expect(await access(named)).toEqual(all);
    const { credentials } = named;
    const identity = await createIdentity(systemRandom);
    const selfSigned = await certify(identity, credentials.certificate, credentials.identity);
    for (const { certificate } of [credentials, selfSigned])
      expect(await access(await hostile.start({ credentials: { ...credentials, identity, certificate } }))).toEqual(
        none,
      );
    const open = await Promise.all([seeder, node].map((daemon) => connect(named, daemon)));
    for (const connection of open) expect(await getsChunk(connection)).toBe(true);

    await seeder.client.call(ban, { peer: named.peer, reason: 'compromised', isClusterWide: true });
    for (const connection of open) expect(await connection.read(1)).toHaveLength(0);
    expect(await access(await hostile.start({ credentials, address: '127.0.0.2' }))).toEqual(none);
    expect((await statusOf(seeder)).swarm.members.map(({ peer }) => peer)).toEqual([node.id]);

    await seeder.kill();
    const returned = await startGatewayNode(world.cluster, 'offline', world.glance.url, seeder.joining);
    await expect.poll(() => returned.client.call(listBans), { timeout: 60_000 }).toMatchObject([{ peer: named.peer }]);
    await expect(readPublicMetadata(named, returned, image)).rejects.toThrow();
  });

  test('receives only its share when it requests the entire Glance read limit, so another host can still read', async ({
    expect,
  }) => {
    const RATE = 2e6;
    const flags = ['--origin-rate', '2MB/s', '--origin-reads', '2'];
    await using world = await startAttackedSite([image, unseeded], { seeded: [image], flags });
    const node = await world.startNode('node');
    const [granted, beganMs] = [{ bytes: 0, slots: 0 }, performance.now()];
    const host = await world.hostile.join(world.seeder, { role: 'seeder' });
    host.onNotice(quotaChannel, ({ bytes, slots }) => {
      granted.bytes += bytes;
      granted.slots = Math.max(granted.slots, slots.length);
    });
    const reads = range(256).map((id) => ({ id, hasSlot: true }));
    host.update(quotaChannel, { totalBytes: 2 ** 50, reads });
    await until(() => granted.slots > 0 && granted.bytes > 0);
    expect(await downloadsCorrectly(node, unseeded)).toBe(true);
    expect(granted.slots).toBeLessThanOrEqual(2);
    expect(granted.bytes + unseeded.bytes.length).toBeLessThan((RATE * (performance.now() - beganMs + 200)) / 1000);
  });

  test('cannot make the seeder shut down early by claiming to hold an image', async ({ expect }) => {
    await using world = await startAttackedSite([image], { flags: ['--upload-rate', '20kB/s', '--drain', '5m'] });
    const { seeder } = world;
    const node = await world.startNode('node');
    const hosts = [await world.hostile.join(seeder, { role: 'seeder' })];
    const { pack, descriptor } = await readPublicMetadata(hosts[0] as HostileHost, seeder, image);
    const segments = range(segmentCount(descriptor.chunkCount));
    // The malicious host has the tracker assign it all segments, and immediately reports them as received.
    for (const host of hosts) {
      const left = new Set(segments);
      host.onNotice(segmentChannel, ({ assigned }) => {
        for (const { segment } of assigned) left.delete(segment);
        host.update(segmentChannel, {
          ...noUpdate,
          ended: assigned.map((one) => ({ ...one, outcome: 'whole' as const })),
        });
      });
      const need = { pack, segments, segmentBytes: 2 ** 19, shares: [], hasOrigin: false, urgent: [] };
      host.update(segmentChannel, { ...noUpdate, needs: [need] });
      await until(() => left.size === 0);
    }
    const booting = downloadsCorrectly(node, image);
    await until(() => hosts.some(({ dataRequests }) => dataRequests.length > 0));
    seeder.member().process.signal('SIGTERM');
    await expect.poll(async () => (await statusOf(seeder)).leaving).toMatchObject({ needers: [node.id] });
    await seeder.client.call(changeLimits, { uploadBytesPerSecond: null });
    expect(await booting).toBe(true);
    expect(await originBytesOf(node)).toBe(0);
    await seeder.member().process.ended;
  });
});
