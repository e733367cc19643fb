// Tests when a shelved snapshot borrows the chunks of its private base image, with real daemons, a real Glance and
// Keystone, and Nova's own code. Also tests the request budget, which differs for public and private base images. The
// tests share one site, and each uses its own images.
import { mkdir, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { ScanReport } from '@quarry/dedup';
import { evictPacks, listImages, searchAudit, showStatus } from '@quarry/daemon';
import { hasSigned, until, type Member, type Seeder } from '@quarry/rig';
import { createGlanceClient, startSite, type KeystoneSite, type NovaHost, type SiteHost } from '@quarry/rig/openstack';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { eventOf } from '../../packages/daemon/src/control/read-audit.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { startHoldingProxy, type HoldingProxy } from './support/holding-proxy.ts';
import { createGoldenSteps, createInstance, maxReplicaBytes, useDisk } from './support/golden-images.ts';
import type { Golden, GoldenSteps, Snapshot } from './support/golden-images.ts';

const MIB = 2 ** 20;
/** Large enough that a replica without deduplication exceeds `maxReplicaBytes`. */
const GOLDEN_MIB = 6;
const CHANGED_MIB = 2;

async function findListing({ client }: Member, { id }: Golden) {
  return (await client.call(listImages, {})).find(({ image }) => image === id);
}

describeWithOpenStack('a shelved snapshot', () => {
  let site: KeystoneSite;
  /** Forwards the seeder's requests to Glance. */
  let seederProxy: HoldingProxy;
  let seeder: Seeder;
  let steps: GoldenSteps;
  let a: SiteHost;
  let b: SiteHost;
  const hosts: SiteHost[] = [];

  const startProxy = async (): Promise<HoldingProxy> => {
    const proxy = await startHoldingProxy(site.glance.url);
    site.cluster.lifecycle.onClose('a proxy', () => proxy.stop());
    return proxy;
  };
  const startHost = async (name: string, glanceUrl = site.glance.url): Promise<SiteHost> => {
    const host = await site.startHost(name, { glanceUrl });
    hosts.push(host);
    await until(async () => (await host.node().client.call(showStatus)).members >= 2);
    return host;
  };
  beforeAll(async () => {
    site = await startSite({ daemons: 'in-process', hasKeystone: true });
    seederProxy = await startProxy();
    seeder = await site.startSeeder({ glanceUrl: seederProxy.url, flags: ['--watch', '1h'] });
    steps = createGoldenSteps(site, seeder, hosts);
    [a, b] = await Promise.all([startHost('a'), startHost('b')]);
  });
  afterAll(() => site?.stop());
  afterEach(async () => {
    site.apiChanges.findStatus = undefined;
    await seeder.start();
  });

  /** Publishes a golden image, has the seeder sign it, and boots it on `host`. */
  const bootGolden = async (host = a, format: 'raw' | 'qcow2' | 'compressed' = 'qcow2'): Promise<Golden> => {
    const golden = await steps.publish({ dataMiB: GOLDEN_MIB, format });
    await seeder.sign(golden.id, host.node());
    await steps.boot(host, golden);
    if (format !== 'raw') await until(() => seeder.hasRawImage(golden.id));
    return golden;
  };
  const expectBorrows = async (snapshot: Snapshot, golden: Golden, changedMiB = CHANGED_MIB): Promise<void> => {
    expect(await steps.explain(snapshot)).toMatch(
      new RegExp(`was deduplicated against private base image ${golden.id}`),
    );
    expect(await steps.awaitReady(snapshot)).toBeLessThanOrEqual(maxReplicaBytes(changedMiB));
    expect(await site.countStoreBytes(snapshot)).toBe(0);
  };
  const expectSelfContained = async (snapshot: Snapshot, reason: string): Promise<void> => {
    expect(await steps.explain(snapshot)).toContain(`not deduplicated against a private base image, because ${reason}`);
    expect(await steps.awaitReady(snapshot)).toBeGreaterThan(GOLDEN_MIB * MIB);
    expect(await site.countStoreBytes(snapshot)).toBe(0);
  };
  /** Fails if `run` causes any of these images to be read from the Glance store. */
  const withoutStoreReads = async (images: readonly Golden[], run: () => Promise<void>): Promise<void> => {
    const before = await site.countStoreBytes(...images);
    await run();
    expect(await site.countStoreBytes(...images)).toBe(before);
  };
  const expectUnshelves = async (host: SiteHost, snapshot: Snapshot): Promise<void> => {
    await steps.expectPrepared(host, snapshot);
    expect(await site.countStoreBytes(snapshot)).toBe(0);
  };

  describe('borrows the chunks of its golden image', () => {
    test.for([
      ['raw', 'raw'],
      ['compressed', 'qcow2'],
    ] as const)('when the image is %s and the snapshot is %s', async ([goldenFormat, snapshotFormat]) => {
      const golden = await bootGolden(a, goldenFormat);
      await withoutStoreReads([golden], async () => {
        const snapshot = await steps.shelve(a, await createInstance(golden), snapshotFormat);
        await expectBorrows(snapshot, golden);
        await expectUnshelves(b, snapshot);
      });
    });

    test('when the image is qcow2, and again when the instance is later shelved on another host', async () => {
      const golden = await bootGolden();
      await withoutStoreReads([golden], async () => {
        const first = await steps.shelve(a, await createInstance(golden));
        await expectBorrows(first, golden);
        await expectUnshelves(b, first);
        await site.cloud.as(site.cloud.alice).delete(first.id);
        await steps.awaitForgotten(first);

        const second = await steps.shelve(b, { ...first.shelved, disk: await useDisk(first.shelved.disk, 3) });
        await expectBorrows(second, golden, 2 * CHANGED_MIB);
        await expectUnshelves(a, second);
      });
    });

    test('when the image is itself a snapshot, so that base_image_ref names its public ancestor', async () => {
      const ancestor = await steps.publish({ dataMiB: GOLDEN_MIB, visibility: 'community' });
      await steps.boot(a, ancestor);
      await until(() => seeder.hasRawImage(ancestor.id));
      const template = await createInstance(ancestor, 2);
      const golden = await steps.takeSnapshot(a, { ...template, disk: await useDisk(template.disk, 3) });
      await hasSigned(a.node(), [golden.id]);
      await steps.boot(a, golden);
      await until(() => seeder.hasRawImage(golden.id));

      await withoutStoreReads([ancestor, golden], async () => {
        const snapshot = await steps.shelve(a, { ...(await createInstance(golden)), baseImageRef: ancestor.id });
        await expectBorrows(snapshot, golden);
        await expectUnshelves(b, snapshot);
      });
    });

    test('when the image is raw and the snapshot is qcow2, as the audit log and `quarry purge` report', async () => {
      const golden = await bootGolden(a, 'raw');
      const snapshot = await steps.shelve(a, await createInstance(golden));
      await expectBorrows(snapshot, golden);
      const listKeys = async () => {
        const query = { sinceMs: 0, limit: 100, image: golden.id };
        return (await seeder.member().client.call(searchAudit, query)).entries.map(eventOf);
      };
      const key = { peer: b.node().id, image: golden.id, reason: 'base' };
      await expect.poll(listKeys).toContainEqual(expect.objectContaining(key));

      const purged = await b.run('purge', golden.id, '--yes');
      expect(purged).toMatchObject({ code: 0, out: expect.stringMatching(`borrow chunks[^]*\\n  ${snapshot.id}\\n$`) });
      await withoutStoreReads([golden], () => expectUnshelves(b, snapshot));
    });
  });

  describe('makes the seeder read its unsigned golden image once, so that the next snapshot borrows,', () => {
    const histories = {
      'was only downloaded directly': async () => {
        const golden = await steps.publish({ dataMiB: GOLDEN_MIB, format: 'compressed' });
        await steps.boot(a, golden);
        return golden;
      },
      'was reactivated': async () => {
        const golden = await bootGolden();
        await site.cloud.as(site.cloud.nova).deactivate(golden.id);
        await steps.awaitForgotten(golden);
        await site.cloud.as(site.cloud.nova).reactivate(golden.id);
        return golden;
      },
      'has changed its owner': async () => {
        const golden = await bootGolden();
        await steps.transfer(golden, site.cloud.alice.projectId);
        return golden;
      },
    };

    test.for(Object.entries(histories))('if the image %s', async ([, createGolden]) => {
      const golden = await createGolden();
      const { size } = await site.cloud.as(site.cloud.nova).getImage(golden.id);
      const [storeBytes, { chunked }] = [await site.countStoreBytes(golden), await seeder.countSigned()];
      await expectSelfContained(
        await steps.shelve(a, await createInstance(golden)),
        `image ${golden.id} is not signed yet`,
      );
      await until(async () => (await seeder.countSigned()).chunked > chunked);
      await until(() => seeder.hasRawImage(golden.id));

      const second = await steps.shelve(a, await createInstance(golden));
      await expectBorrows(second, golden);
      await expectUnshelves(b, second);
      expect(((await site.countStoreBytes(golden)) - storeBytes) / Number(size)).toBeCloseTo(1);
    });
  });

  test.for([
    ['community', 'compressed', ['qcow2']],
    ['community', 'raw', ['compressed']],
    ['shared', 'compressed', ['qcow2', 'compressed']],
  ] as const)('is as large as `quarry scan` predicts: %s %s base, %j', async ([visibility, format, formats]) => {
    const golden = await steps.publish({ dataMiB: GOLDEN_MIB, format, visibility });
    await seeder.sign(golden.id, a.node());
    await steps.boot(a, golden);
    if (format !== 'raw') await until(() => seeder.hasRawImage(golden.id));
    const snapshots: Snapshot[] = [];
    for (const shelvedAs of formats) snapshots.push(await steps.shelve(a, await createInstance(golden), shelvedAs));
    const token = join(site.root, 'scan-token');
    await writeFile(token, site.cloud.nova.token);
    const origin = ['--origin', 'glance', '--origin-url', site.cloud.glance.url, '--origin-token-file', token];
    const { out, err } = await site.cluster.run('scan', '--json', ...origin, ...snapshots.map(({ id }) => id));
    expect(err).toBe('');
    const { images, sizing } = JSON.parse(out) as ScanReport;
    for (const snapshot of snapshots) {
      const predictedBytes = images.find(({ image }) => image === snapshot.id)?.storedBytes ?? 0;
      const excessBytes = predictedBytes - (await steps.awaitReady(snapshot));
      expect(excessBytes).toBeGreaterThanOrEqual(0);
      // The host also shares a few clusters of qcow2 metadata with the public images of other tests.
      expect(excessBytes).toBeLessThanOrEqual(5 * 64 * 1024);
    }
    expect(sizing.baseImageBytes).toBe(GOLDEN_MIB * MIB);
  });

  describe('stays ready, while later snapshots no longer borrow,', () => {
    const withdrawals = {
      async deleted(golden: Golden) {
        await site.cloud.as(site.cloud.bob).delete(golden.id);
        await steps.awaitForgotten(golden);
      },
      async deactivated(golden: Golden) {
        await site.cloud.as(site.cloud.nova).deactivate(golden.id);
        await steps.awaitForgotten(golden);
      },
      unshared: (golden: Golden) => steps.unshare(golden),
    };

    test.for(['deleted', 'deactivated', 'unshared'] as const)('after its golden image is %s', async (how) => {
      const golden = await bootGolden();
      await withoutStoreReads([golden], async () => {
        const earlier = await steps.shelve(a, await createInstance(golden));
        await expectBorrows(earlier, golden);
        await withdrawals[how](golden);

        const later = await steps.shelve(a, await createInstance(golden));
        await expectSelfContained(later, `image ${golden.id} is deleted, deactivated, or not available`);
        expect(await steps.awaitReady(earlier)).toBeLessThanOrEqual(maxReplicaBytes(CHANGED_MIB));
        // Even without Quarry, Nova can unshelve an instance of a deactivated image only where its base file exists.
        await expectUnshelves(how === 'deactivated' ? a : b, earlier);
      });
    });
  });

  describe('becomes ready without borrowing, and without a store read,', () => {
    test('if its golden image is deleted between the upload and the signing', async () => {
      const golden = await bootGolden();
      // The seeder cannot sign the snapshot until Glance has returned its metadata.
      using held = seederProxy.hold((path) => path.startsWith('/v2/images/') && !path.includes(golden.id));
      const snapshot = await steps.shelve(a, await createInstance(golden));
      expect(await steps.explain(snapshot)).toContain('was deduplicated');
      // Delete through the other host, because the seeder handles only one request per host at a time.
      await createGlanceClient(b.node().url, site.cloud.bob.token).delete(golden.id);
      for (const member of steps.listMembers()) await until(async () => !(await findListing(member, golden)));
      held[Symbol.dispose]();

      await steps.awaitReady(snapshot);
      await expectSelfContained(snapshot, 'the base image was deleted or signed again before the snapshot was signed');
      // Nothing proves that the tenant could read the golden image, so Nova creates the disk.
      await steps.unshelve(b, snapshot);
      expect(await site.countStoreBytes(snapshot)).toBe(0);
    });

    test.for([
      ['fails', (): number => 503, 'a request to the Nova API failed'],
      ['never responds', (): Promise<number> => new Promise(() => {}), 'the Nova API did not respond in time'],
    ] as const)('if the Nova API %s', async ([what, findStatus, reason]) => {
      const golden = await bootGolden();
      site.apiChanges.findStatus = findStatus;
      await withoutStoreReads([golden], async () => {
        const snapshot = await steps.shelve(a, await createInstance(golden));
        // The host waits as long for the Nova API as for a stalled download.
        if (what === 'never responds') site.cluster.skip(60_000);
        await expectSelfContained(snapshot, reason);
      });
    });

    test('if base_image_ref is forged to name another private image with the same data', async () => {
      const [actual, claimed] = [await bootGolden(), await bootGolden()];
      await withoutStoreReads([actual, claimed], async () => {
        const snapshot = await steps.shelve(a, { ...(await createInstance(claimed)), image: actual.id });
        await expectSelfContained(snapshot, `it shares no private chunks with image ${actual.id}`);
      });
    });

    test("if the seeder is down, and no host has the golden image's manifest", async () => {
      const golden = await steps.publish({ dataMiB: GOLDEN_MIB });
      await seeder.seed(golden.id, { getsRawImage: true });
      await withoutStoreReads([golden], async () => {
        await seeder.kill('SIGTERM');
        const snapshot = await steps.shelve(a, await createInstance(golden));
        await steps.explain(snapshot);
        await seeder.start();
        await expectSelfContained(snapshot, `image ${golden.id} is not signed yet`);
      });
    });
  });

  // Eviction affects every image on a daemon, so the tests that rely on cached images run before this one.
  test('borrows from a golden image that the seeder has evicted, whether or not another host has it', async () => {
    const uncached = await bootGolden(b);
    await b.node().client.call(evictPacks, { maxBytes: 0 });
    const cachedOnB = await bootGolden(b);
    // A seeder protects an image that it has just read for a host, until it needs the space or is restarted.
    await seeder.kill('SIGTERM');
    await seeder.start();
    const isConnected = async ({ client }: Member): Promise<boolean> => {
      const { peers, tracker } = await client.call(showStatus);
      return peers === 2 && JSON.stringify(tracker).includes(seeder.id);
    };
    for (const member of steps.listMembers()) await until(() => isConnected(member));
    await seeder.member().client.call(evictPacks, { maxBytes: 0 });
    for (const member of steps.listMembers())
      for (const golden of member === b.node() ? [uncached] : [uncached, cachedOnB]) {
        const { localBytes = 0, rawImageBytes = 0 } = (await findListing(member, golden)) ?? {};
        // Its qcow2 tables can be identical to those of a public image, which the seeder retains.
        expect(localBytes + rawImageBytes).toBeLessThan(MIB);
      }

    await withoutStoreReads([uncached, cachedOnB], async () => {
      const ofUncached = await steps.shelve(a, await createInstance(uncached));
      const ofCached = await steps.shelve(a, await createInstance(cachedOnB));
      await expectBorrows(ofUncached, uncached);
      await expectBorrows(ofCached, cachedOnB);
      // The blocks that the guest overwrote in the uncached image exist only in the store and in B's base file.
      await expectUnshelves(b, ofUncached);
      await expectUnshelves(a, ofCached);
    });
  });

  // These tests add a third host, so they run last. The expected values are documented in docs/reference/openstack.md.
  describe("adds only the documented requests with the tenant's token to those of stock Nova", () => {
    let proxy: HoldingProxy;
    let stock: NovaHost;
    let c: SiteHost;
    let linux: Golden;
    /** Shelved before host C existed, so that C has no key for it. */
    let foreign: Snapshot;
    beforeAll(async () => {
      linux = await steps.publish({ dataMiB: GOLDEN_MIB, visibility: 'community' });
      await steps.boot(a, linux);
      await until(() => seeder.hasRawImage(linux.id));
      foreign = await steps.shelve(a, await createInstance(linux));
      const countComplete = async () =>
        (await steps.listReplicas(foreign)).filter(({ state, reason }) => state === 'complete' && reason === '').length;
      await until(async () => (await countComplete()) === 2 && (await seeder.hasRawImage(foreign.id)));
      proxy = await startProxy();
      c = await startHost('c', proxy.url);
      stock = await site.createStockHost(proxy.url);
    });

    /** Counts the requests that host C, stock Nova and the seeder send with the tenant's token during `action`. */
    const countRequests = async (base: Golden, action: () => Promise<unknown>): Promise<Map<string, number>> => {
      const proxies = [proxy, seederProxy];
      const before = proxies.map(({ requests }) => requests.length);
      await action();
      const counts = new Map<string, number>();
      for (const { method, url = '', headers } of proxies.flatMap(({ requests }, i) => requests.slice(before[i]))) {
        if (headers['x-auth-token'] !== site.cloud.alice.token) continue;
        const line = `${method} ${url.replace(base.id, 'BASE').replace(/[0-9a-f-]{36}/, 'SNAPSHOT')}`;
        counts.set(line, (counts.get(line) ?? 0) + 1);
      }
      return counts;
    };
    const findExtraRequests = async (base: Golden, onStock: () => Promise<unknown>, onC: () => Promise<unknown>) => {
      const [ofStock, ofQuarry] = [await countRequests(base, onStock), await countRequests(base, onC)];
      expect(ofStock.size).toBeGreaterThan(0);
      const lines = [...new Set([...ofStock.keys(), ...ofQuarry.keys()])];
      const differences = lines.map((line) => [line, (ofQuarry.get(line) ?? 0) - (ofStock.get(line) ?? 0)] as const);
      return Object.fromEntries(differences.filter(([, extra]) => extra !== 0));
    };
    const extraForBoot = (image: Golden) =>
      findExtraRequests(
        image,
        () => steps.boot(stock, image),
        () => steps.boot(c, image),
      );
    const extraForUnshelve = (base: Golden, snapshot: Snapshot) =>
      findExtraRequests(
        base,
        () => steps.unshelve(stock, snapshot),
        () => steps.expectPrepared(c, snapshot),
      );
    const shelveOnC = async (base: Golden) => {
      const [first, second] = [await createInstance(base), await createInstance(base)];
      // Nova deletes the disk only after the upload. Until then, it resembles the stale disk of a failed unshelve.
      const directory = join(c.instances, second.id);
      await mkdir(directory);
      await writeFile(join(directory, 'disk'), '');
      let novaRequests = 0;
      site.apiChanges.findStatus = () => {
        novaRequests += 1;
        return 200;
      };
      let snapshot: Snapshot | undefined;
      const extra = await findExtraRequests(
        base,
        () => steps.shelve(stock, first),
        async () => {
          snapshot = await steps.shelve(c, second);
          await steps.awaitReady(snapshot);
        },
      );
      await rm(directory, { recursive: true });
      return { extra, novaRequests, snapshot: snapshot ?? expect.unreachable() };
    };
    const BASE_PROBE = { 'GET /v2/images/BASE/file': 1 };

    test('for a public image', async () => {
      expect(await extraForBoot(linux)).toEqual({});
      expect(await extraForUnshelve(linux, foreign)).toEqual({ ...BASE_PROBE, 'GET /v2/images/SNAPSHOT/file': 1 });
      const { snapshot, ...shelve } = await shelveOnC(linux);
      expect(shelve).toEqual({ extra: {}, novaRequests: 1 });
      expect(await extraForUnshelve(linux, snapshot)).toEqual(BASE_PROBE);
    });

    test("for another project's golden image", async () => {
      const golden = await bootGolden();
      expect(await extraForBoot(golden)).toEqual(BASE_PROBE);
      const { snapshot, ...shelve } = await shelveOnC(golden);
      expect(shelve).toEqual({ extra: { ...BASE_PROBE, 'GET /v2/images/BASE': 1 }, novaRequests: 1 });
      expect(await extraForUnshelve(golden, snapshot)).toEqual({ ...BASE_PROBE, 'GET /v2/images/BASE': 1 });
      expect(await extraForUnshelve(golden, snapshot)).toEqual(BASE_PROBE);
    });

    test('and falls back to the ordinary download, without a retry, if the probe of the base image is throttled', async () => {
      await Promise.all([steps.boot(stock, linux), steps.boot(c, linux)]);
      const { snapshot } = await shelveOnC(linux);
      using _throttled = proxy.throttle((path) => path.includes(linux.id));
      const counts = await countRequests(linux, () => steps.unshelve(c, snapshot));
      expect([...counts].filter(([line]) => line.includes('BASE')).map(([, count]) => count)).toEqual([1]);
      expect(await site.countStoreBytes(snapshot)).toBe(0);
      expect((await c.run('explain', snapshot.id)).out).toContain('glance-limit');
    });
  });
});
