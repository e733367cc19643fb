// Tests several gateways with one real Glance. A snapshot taken on one host must reach another host without being read
// from Glance.
import { randomUUID } from 'node:crypto';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { hasSigned, type GatewayNode, type Seeder } from '@quarry/rig';
import { startSite, type Cloud, type KeystoneSite, type NovaImages } from '@quarry/rig/openstack';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { makeBytes } from '../openstack/scenarios/make-bytes.ts';

const NODES = 4;
const SNAPSHOTS = 12;
const MIB = 2 ** 20;

describeWithOpenStack('multiple gateways in front of a real Glance', () => {
  let site: KeystoneSite;
  let cloud: Cloud;
  let seeder: Seeder;
  let baseId: string;
  const nodes: GatewayNode[] = [];
  const base = makeBytes('base', 2 * MIB);

  const novaOn = (node: GatewayNode): NovaImages => site.nova.at(node.url, cloud.alice);
  const nodeAt = (i: number): GatewayNode => {
    const node = nodes[i % NODES];
    if (node === undefined) throw new Error(`node ${i} does not exist`);
    return node;
  };
  /** Returns the base image plus the guest's writes: 64 KiB in the middle and 1 MiB at the end. */
  const snapshotOf = (name: string): Buffer => {
    const written = makeBytes(name, MIB);
    return Buffer.concat([base.subarray(0, MIB), written.subarray(0, 64 * 1024), base.subarray(MIB), written]);
  };
  const shelve = async (node: GatewayNode, name: string): Promise<string> => {
    const path = join(site.root, `${name}.shelved`);
    await writeFile(path, snapshotOf(name));
    const id = await novaOn(node).shelve({ path, base: baseId, name, instance: randomUUID(), format: 'raw' });
    await rm(path);
    return id;
  };
  /** Unshelves through Nova, and rejects if the data differs from the snapshot. */
  const unshelve = async (node: GatewayNode, name: string, id: string, how?: { delete: boolean }): Promise<void> => {
    const path = join(site.root, `${name}-${node.url.slice(-5)}.unshelved`);
    await novaOn(node).unshelve(id, path, how);
    if (!(await readFile(path)).equals(snapshotOf(name))) throw new Error(`${name} was unshelved with incorrect data`);
    await rm(path);
  };
  /** Downloads the snapshot over plain HTTP, and rejects if the data is incorrect. */
  const read = async (node: GatewayNode, name: string, id: string): Promise<void> => {
    const url = `${node.url}/v2/images/${id}`;
    const headers = { 'x-auth-token': cloud.alice.token };
    expect(await (await fetch(url, { headers })).json()).toMatchObject({ id, status: 'active' });
    const data = await fetch(`${url}/file`, { headers });
    expect(data.status).toBe(200);
    if (!snapshotOf(name).equals(Buffer.from(await data.arrayBuffer())))
      throw new Error(`${name} was downloaded with incorrect data`);
  };
  const sentByGlance = (images: readonly string[]): Promise<number> =>
    site.countStoreBytes(...images.map((id) => ({ id })));

  beforeAll(async () => {
    site = await startSite({ hasKeystone: true, daemons: 'in-process' });
    ({ cloud } = site);
    // The last test kills the seeder and the first node.
    const launch = { hasOwnProcess: true } as const;
    seeder = await site.startSeeder({ flags: ['--raw-images', 'false'], launch });
    const starting = Array.from({ length: NODES }, (_, i) =>
      site.startHost(`node-${i}`, { hasWriter: false, ...(i === 0 && { launch }) }),
    );
    for (const host of await Promise.all(starting)) nodes.push(host.node());
    const image = { name: 'base', diskFormat: 'raw', bytes: base, more: { visibility: 'public' } } as const;
    baseId = (await cloud.as(cloud.nova).createImage(image)).id;
  });

  afterAll(() => site?.stop());

  test('distributes the base image to every host, mostly from peers', async () => {
    await novaOn(nodeAt(0)).download(baseId, join(site.root, 'base'));
    await hasSigned(nodeAt(0), [baseId]);
    await Promise.all(nodes.map((node, i) => novaOn(node).download(baseId, join(site.root, `base-${i}`))));
    for (let i = 0; i < NODES; i += 1) expect((await readFile(join(site.root, `base-${i}`))).equals(base)).toBe(true);
    expect(await sentByGlance([baseId])).toBeLessThan((NODES / 2) * base.length);
  });

  test('unshelves a snapshot on a different host without reading its data from Glance', async () => {
    const id = await shelve(nodeAt(0), 'one');
    await hasSigned(nodeAt(0), [id]);
    await unshelve(nodeAt(1), 'one', id);
    expect(await site.listStoreReads({ id })).toEqual([]);
    await expect(cloud.as(cloud.alice).getImage(id)).rejects.toThrow('404'); // Nova has deleted it
  });

  test('hides a snapshot from other projects on every host, including the host that stores its chunks', async () => {
    const id = await shelve(nodeAt(0), 'secret');
    await hasSigned(nodeAt(0), [id]);
    for (const node of [nodeAt(0), nodeAt(1)]) {
      const ofBob = site.nova.at(node.url, cloud.bob);
      const path = join(site.root, 'never');
      await expect(ofBob.download(id, path)).rejects.toMatchObject({ exception: 'ImageNotFound' });
    }
    await unshelve(nodeAt(1), 'secret', id);
    expect(await sentByGlance([id])).toBe(0);
  });

  test(`unshelves ${SNAPSHOTS} snapshots from ${NODES} hosts concurrently on other hosts without reading from Glance`, async () => {
    const names = Array.from({ length: SNAPSHOTS }, (_, i) => `snapshot-${i}`);
    const ids = new Map<string, string>();
    await Promise.all(
      nodes.map(async (node, i) => {
        for (const name of names.filter((_, n) => n % NODES === i)) ids.set(name, await shelve(node, name));
      }),
    );
    const idOf = (name: string): string => ids.get(name) ?? '';
    await Promise.all(nodes.map((node, i) => hasSigned(node, names.filter((_, n) => n % NODES === i).map(idOf))));
    // Send Nova's requests for all snapshots concurrently, each to a host that did not shelve it.
    await Promise.all(
      names.map((name, n) => read(nodeAt(n + 1 + (Math.floor(n / NODES) % (NODES - 1))), name, idOf(name))),
    );
    expect(await sentByGlance([...ids.values()])).toBe(0);
    // Then let Nova itself download on all hosts concurrently, with one process per host.
    await Promise.all(
      nodes.map(async (node, i) => {
        const theirs = names.filter((_, n) => (n + 1 + ((Math.floor(n / NODES) + 1) % (NODES - 1))) % NODES === i);
        for (const name of theirs) await unshelve(node, name, idOf(name));
      }),
    );
    expect(await sentByGlance([...ids.values()])).toBe(0);
  });

  test("serves a dead host's snapshots from the seeder, and reads from Glance only if the seeder also dies", async () => {
    const names = ['left-0', 'left-1'];
    const ids = await Promise.all(names.map((name) => shelve(nodeAt(0), name)));
    await hasSigned(nodeAt(0), ids);
    const [early = '', late = ''] = ids;
    await nodeAt(0).kill();
    await unshelve(nodeAt(1), 'left-0', early, { delete: false });
    expect(await sentByGlance([early])).toBe(0);

    await seeder.kill();
    await unshelve(nodeAt(2), 'left-1', late);
    const snapshotBytes = snapshotOf('left-1').length;
    expect(await sentByGlance([late])).toBeLessThan(1.05 * snapshotBytes);
    await unshelve(nodeAt(3), 'left-0', early);
    // A live host stores this snapshot, but it is still read from Glance, because only a seeder can validate the token
    // and send the image's secret.
    expect((await sentByGlance([early])) / snapshotOf('left-0').length).toBeCloseTo(1, 1);
  });
});
