// Measures the work of one unshelve on a host that has the base image. None of the counts depends on machine speed.
// Each count also has a lower bound, which proves that the counter works and ensures that the expected value is updated
// after an optimization.
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { findMissingForFuse, readMetric, usageOfThreads, type RunningProcess } from '@quarry/rig';
import { changeDisk, createDisk, startSite } from '@quarry/rig/openstack';
import { expect, test } from 'vitest';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { describeIf } from '../setup/describe-with.ts';
import { startUnshelveHosts } from './support/site-steps.ts';

const MIB = 2 ** 20;
/** Allowance for tables, manifests, messages and logs. */
const OVERHEAD_MIB = 3;
const CASES = [
  // The overhead allowance is less than 2% of the second size.
  { baseImageMiB: 16, diskGiB: 1, changesMiB: [8, 160, 8] },
  { baseImageMiB: 96, diskGiB: 20, changesMiB: [8] },
];

async function hashedBytesOf(process: RunningProcess, report: number): Promise<number> {
  process.signal('SIGUSR2');
  const line = await process.findLine((text) => text.startsWith(`hashed ${report} `));
  return Number(line.split(' ')[2]);
}

/** Returns the bytes written to files and sockets, as counted by the kernel. */
async function writtenBytesOf({ pid }: RunningProcess): Promise<number> {
  return Number(/^wchar: (\d+)$/m.exec(await readFile(`/proc/${pid}/io`, 'utf8'))?.[1]);
}

/** Returns the bytes read and written by the main thread. */
async function mainBytesOf({ pid }: RunningProcess): Promise<number> {
  const main = (await usageOfThreads(pid)).find(({ name }) => name === 'main') ?? expect.unreachable();
  return main.readBytes + main.writtenBytes;
}

async function sumInMiB(counts: readonly Promise<number>[]): Promise<number> {
  return (await Promise.all(counts)).reduce((sum, bytes) => sum + bytes) / MIB;
}

function expectAbout(what: string, countedMiB: number, expectedMiB: number, optionalMiB = 0): void {
  expect.soft(countedMiB, what).toBeGreaterThanOrEqual(expectedMiB);
  expect.soft(countedMiB, what).toBeLessThan(expectedMiB + optionalMiB + OVERHEAD_MIB);
}

describeWithOpenStack('an unshelve', () => {
  describeIf(findMissingForFuse(), 'with a lazy base file', () => {
    test('reads nothing from the store, writes changed blocks twice, and scans the base file once', async () => {
      const hook = join(import.meta.dirname, 'support/count-hashes.ts');
      await using site = await startSite({ daemons: 'in-process', nodeOptions: [`--import=${hook}`], hasFuse: true });
      const { seeder, host, publish, shelve } = await startUnshelveHosts(site, { launch: { hasOwnProcess: true } });
      const processes = [host.node().process, host.writer()];
      let reports = 0;
      const count = async () => {
        reports += 1;
        return {
          // On a busy machine the seeder also sends chunks from its cache, which do not count as store reads.
          store: await sumInMiB([
            readMetric(seeder, 'quarry_watch_read_bytes_total'),
            readMetric(host.node(), 'quarry_origin_egress_bytes_total'),
          ]),
          written: await sumInMiB(processes.map(writtenBytesOf)),
          hashed: await sumInMiB(processes.map((process) => hashedBytesOf(process, reports))),
          main: await sumInMiB(processes.map(mainBytesOf)),
        };
      };
      let isWarm = false;
      for (const { baseImageMiB, diskGiB, changesMiB } of CASES) {
        const disk = await createDisk(site.root, diskGiB * 1024 * MIB, [1, baseImageMiB]);
        const base = await publish(disk, 'shared');
        await site.boot(host, base);
        for (const changedMiB of changesMiB) {
          const snapshot = await shelve(await changeDisk(disk, [1 + baseImageMiB, changedMiB]), base);

          const before = await count();
          await site.unshelve(host, snapshot);
          const after = await count();

          const sizes = `with a base image of ${baseImageMiB} MiB and ${changedMiB} MiB of changes`;
          expectAbout(`MiB read from the store ${sizes}`, after.store - before.store, 0);
          // The changed blocks are written to the cache, and then from the cache to the disk.
          expectAbout(`MiB written ${sizes}`, after.written - before.written, 2 * changedMiB);
          // Changed blocks that arrive during the scan of the base file are hashed again before the disk writer copies
          // them.
          expectAbout(`MiB hashed ${sizes}`, after.hashed - before.hashed, baseImageMiB + changedMiB, changedMiB);
          // Skip the first unshelve, in which the main threads also load code.
          if (isWarm) expectAbout(`MiB through the main threads ${sizes}`, after.main - before.main, 0);
          isWarm = true;
        }
      }
    });
  });
});
