// Tests unshelves with expiring tokens or a busy Nova API, using real daemons, a real Glance and real Nova code.
import { randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { copyFile, readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { findMissingForFuse, runToEnd, until } from '@quarry/rig';
import { readAccessLog, readsOfImageData } from '@quarry/rig/openstack';
import { systemClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { listFetches } from '../../packages/daemon/src/features/explain/index.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { describeIf } from '../setup/describe-with.ts';
import { startUnshelveSite, writeRandom } from './support/unshelve-site.ts';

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
type Responder = (request: ApiRequest) => number | Promise<number>;

const CASES: readonly (readonly [what: string, respond: Responder, cause?: string])[] = [
  ['the service token expires', ({ isWritten, hasServiceToken }) => (isWritten && hasServiceToken ? 401 : 200)],
  ["the user's token has already expired", ({ hasServiceToken }) => (hasServiceToken ? 200 : 401)],
  ['both tokens expire', ({ isWritten }) => (isWritten ? 401 : 200), 'nova-token'],
  ['the API takes 12 s to respond', ({ isWritten }) => systemClock.sleep(isWritten ? 0 : 12_000).then(() => 200)],
  ["the API's proxy fails two out of three requests", ({ number }) => [200, 502, 504][number % 3] ?? 0],
  ['the API fails when the disk writer queries it', ({ isWritten }) => (isWritten ? 503 : 200), 'nova-busy'],
];

describeWithOpenStack('an unshelve', () => {
  describeIf(findMissingForFuse(), 'with a service token', () => {
    test('produces a thin disk without store reads, or records why the unshelve was slow', {
      timeout: 600_000,
    }, async () => {
      const site = await startUnshelveSite({ nodeFlags: [], hasFuse: true, serviceToken: randomUUID() });
      const baseImage = join(site.root, 'baseImage');
      await runToEnd(['qemu-img', 'create', '-f', 'qcow2', baseImage, `${DISK_MIB}M`]);
      await writeRandom(baseImage, 1, BASE_MIB);
      const base = await site.publish(baseImage, 'community');
      const shelve = async () => {
        const disk = join(site.root, randomUUID());
        await copyFile(baseImage, disk);
        await writeRandom(disk, 1 + BASE_MIB, CHANGED_MIB);
        const shelved = await site.shelve(disk, base);
        await until(() => site.seeder.hasRawImage(shelved.snapshot));
        return shelved;
      };
      /** Resolves to whether the disk is thin, and to the slow-unshelve cause that `quarry explain` reports. */
      const unshelve = async (shelved: Awaited<ReturnType<typeof shelve>>) => {
        await site.unshelve(shelved, DISK_MIB * MIB);
        const findRecord = async () =>
          (await site.node.client.call(listFetches, {})).find(
            ({ image, via }) => image === shelved.snapshot && ['unshelve', 'gateway'].includes(via),
          );
        await until(async () => (await findRecord()) !== undefined);
        expect(readsOfImageData(await readAccessLog(site.glance), shelved.snapshot)).toEqual([]);
        const { size } = await stat(join(site.root, 'instances', shelved.instance, 'disk'));
        return { isThin: size < (CHANGED_MIB + 1) * MIB, cause: (await findRecord())?.slowUnshelve?.cause };
      };

      for (const [what, respond, cause] of CASES) {
        const shelved = await shelve();
        let requests = 0;
        site.apiChanges.findStatus = (headers) => {
          requests += 1;
          const isWritten = existsSync(join(site.root, 'instances', shelved.instance, 'disk.quarry'));
          return respond({ number: requests, hasServiceToken: 'x-service-token' in headers, isWritten });
        };
        expect(await unshelve(shelved), what).toEqual({ isThin: true, cause });
        site.apiChanges.findStatus = undefined;
      }

      // A lazy file would pin the changed blocks, in space that Nova needs for its own download.
      const listLazyFiles = async () =>
        (await readdir(join(site.root, 'instances', '_base', 'quarry'))).filter((name) => name.endsWith('.state'));
      const refused = await shelve();
      const earlierFiles = await listLazyFiles();
      const unfinished = join(site.root, 'instances', refused.instance, 'disk.quarry');
      site.apiChanges.findStatus = () => (existsSync(unfinished) ? 404 : 200);
      expect((await unshelve(refused)).cause, 'the disk writer refuses the disk').toBeDefined();
      expect(earlierFiles).toEqual(expect.arrayContaining(await listLazyFiles()));
      site.apiChanges.findStatus = undefined;

      const orphan = await shelve();
      await site.glance.delete(base);
      expect(await unshelve(orphan)).toEqual({ isThin: true, cause: undefined });
    });
  });
});
