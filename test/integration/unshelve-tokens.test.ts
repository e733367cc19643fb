// Tests unshelves with expiring tokens or a busy Nova API, using real daemons, a real Glance and real Nova code.
import { randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { listFetches } from '@quarry/daemon';
import { findMissingForFuse, until, type Cluster } from '@quarry/rig';
import { changeDisk, createDisk, startSite, type SiteSnapshot } from '@quarry/rig/openstack';
import { systemClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { describeIf } from '../setup/describe-with.ts';
import { startUnshelveHosts } from './support/site-steps.ts';

const MIB = 2 ** 20;
const DISK_MIB = 32;
const BASE_MIB = 8;
const CHANGED_MIB = 2;

interface ApiRequest {
  readonly number: number;
  readonly hasServiceToken: boolean;
  /** Whether the disk writer has already written the disk. It does not query the Nova API before then. */
  readonly isWritten: boolean;
}

/** Returns the HTTP status that the Nova API responds with. */
type Responder = (request: ApiRequest, cluster: Cluster) => number | Promise<number>;

async function respondAfter(ms: number, cluster: Cluster): Promise<number> {
  cluster.skip(ms);
  await systemClock.sleep(1000); // a timeout that the skip has passed must get the chance to fire
  return 200;
}

const CASES: readonly (readonly [what: string, respond: Responder, cause?: string])[] = [
  ['the service token expires', ({ isWritten, hasServiceToken }) => (isWritten && hasServiceToken ? 401 : 200)],
  ["the user's token has already expired", ({ hasServiceToken }) => (hasServiceToken ? 200 : 401)],
  ['both tokens expire', ({ isWritten }) => (isWritten ? 401 : 200), 'nova-token'],
  ['the API takes 12 s to respond', ({ isWritten }, cluster) => (isWritten ? 200 : respondAfter(12_000, cluster))],
  ["the API's proxy fails two out of three requests", ({ number }) => [200, 502, 504][number % 3] ?? 0],
  ['the API fails when the disk writer queries it', ({ isWritten }) => (isWritten ? 503 : 200), 'nova-busy'],
];

describeWithOpenStack('an unshelve', () => {
  describeIf(findMissingForFuse(), 'with a service token', () => {
    test('produces a thin disk without store reads, or records why the unshelve was slow', {
      timeout: 600_000,
    }, async () => {
      await using site = await startSite({ daemons: 'in-process', hasFuse: true, serviceToken: randomUUID() });
      const { host, ...hosts } = await startUnshelveHosts(site);
      const disk = await createDisk(site.root, DISK_MIB * MIB, [1, BASE_MIB]);
      const base = await hosts.publish(disk, 'community');
      const shelve = async () => hosts.shelve(await changeDisk(disk, [1 + BASE_MIB, CHANGED_MIB]), base);
      /** Resolves to whether the disk is thin, and to the slow-unshelve cause that `quarry explain` reports. */
      const unshelve = async (shelved: SiteSnapshot) => {
        await site.unshelve(host, shelved);
        const findRecord = async () =>
          (await host.node().client.call(listFetches, {})).find(
            ({ image, via }) => image === shelved.id && ['unshelve', 'gateway'].includes(via),
          );
        await until(async () => (await findRecord()) !== undefined);
        expect(await site.listStoreReads(shelved)).toEqual([]);
        const { size } = await stat(join(host.instances, shelved.instance, 'disk'));
        return { isThin: size < (CHANGED_MIB + 1) * MIB, cause: (await findRecord())?.slowUnshelve?.cause };
      };

      for (const [what, respond, cause] of CASES) {
        const shelved = await shelve();
        let requests = 0;
        site.apiChanges.findStatus = (headers) => {
          requests += 1;
          const isWritten = existsSync(join(host.instances, shelved.instance, 'disk.quarry'));
          return respond({ number: requests, hasServiceToken: 'x-service-token' in headers, isWritten }, site.cluster);
        };
        expect(await unshelve(shelved), what).toEqual({ isThin: true, cause });
        site.apiChanges.findStatus = undefined;
      }

      // A lazy file would pin the changed blocks, in space that Nova needs for its own download.
      const listLazyFiles = async () =>
        (await readdir(join(host.instances, '_base', 'quarry'))).filter((name) => name.endsWith('.state'));
      const refused = await shelve();
      const earlierFiles = await listLazyFiles();
      const unfinished = join(host.instances, refused.instance, 'disk.quarry');
      site.apiChanges.findStatus = () => (existsSync(unfinished) ? 404 : 200);
      expect((await unshelve(refused)).cause, 'the disk writer refuses the disk').toBeDefined();
      expect(earlierFiles).toEqual(expect.arrayContaining(await listLazyFiles()));
      site.apiChanges.findStatus = undefined;

      const orphan = await shelve();
      await site.glance.delete(base.id);
      expect(await unshelve(orphan)).toEqual({ isThin: true, cause: undefined });
    });
  });
});
