import { spawnSync } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { describeIf } from '../../../test/setup/describe-with.ts';
import { startChild } from './processes/child.ts';

// Mounts a private 24 MiB tmpfs. This requires no privileges if the kernel allows user namespaces.
const onSmallDisk = [
  'unshare',
  '--map-root-user',
  '--mount',
  'sh',
  '-c',
  'mount -t tmpfs -o size=24m tmpfs "$0" && exec "$@"',
];
interface Report {
  readonly withSpaceForOthers: unknown;
  readonly onFullDisk: unknown;
  readonly withReserve: { readonly filled: { readonly pieces: number } };
  readonly withoutReserve: {
    readonly filled: { readonly pieces: number };
    readonly afterEviction: { readonly present: number };
  };
}

const [unshare = '', ...unshareOptions] = onSmallDisk;
const canMount = spawnSync(unshare, [...unshareOptions, tmpdir(), 'true']).status === 0;

describeIf(canMount ? [] : ['permission to mount a small disk'], 'full disk', () => {
  test('reports a full disk without losing present chunks, and recovers once space is freed', async () => {
    const mount = await mkdtemp(join(tmpdir(), 'quarry-full-'));
    try {
      const child = startChild('./fill-disk.ts', [mount], [...onSmallDisk, mount]);
      const output: string[] = [];
      for await (const line of child.lines) output.push(line);
      expect(await child.closed).toEqual({ code: 0, errors: '' });
      const { withSpaceForOthers, onFullDisk, withReserve, withoutReserve } = JSON.parse(output.join('')) as Report;
      expect(withSpaceForOthers).toEqual({
        filled: { code: 'done', pieces: 192 },
        hasSpaceForOthers: true,
        isAllRight: true,
        held: 'CACHE_DISK_FULL',
      });
      expect(onFullDisk).toEqual({ isAllRight: true, written: 'done' });
      const { pieces } = withReserve.filled;
      expect(pieces).toBeGreaterThan(64);
      expect(withReserve).toEqual({
        filled: { code: 'CACHE_DISK_FULL', pieces },
        staged: 'CACHE_DISK_FULL',
        kept: 'done', // sync and pin can use the reserve
        full: { present: pieces * 4, right: pieces * 4 },
        evictedPacks: expect.any(Number),
        again: 'done',
        reopened: { present: 64, right: 64 },
        badChunks: [],
      });
      const { pieces: more } = withoutReserve.filled;
      expect(more).toBeGreaterThan(pieces);
      const left = withoutReserve.afterEviction;
      expect(left.present).toBeLessThan(more * 4);
      expect(withoutReserve).toEqual({
        filled: { code: 'CACHE_DISK_FULL', pieces: more },
        synced: 'done',
        before: { present: more * 4, right: more * 4 },
        pinned: 'CACHE_DISK_FULL',
        full: { present: more * 4, right: more * 4 },
        evictedPacks: expect.any(Number),
        afterEviction: { present: left.present, right: left.present },
        pinnedAgain: 'done',
        syncedAgain: 'done',
        writtenAgain: 'done',
        atClose: { present: left.present + 4, right: left.present + 4 },
        reopened: { present: left.present + 4, right: left.present + 4 },
        badChunks: [],
        lostPins: 0,
      });
    } finally {
      await rm(mount, { recursive: true, force: true });
    }
  });
});
