import { createDownloadTable } from '@quarry/download/history';
import { createCompute } from '@quarry/image';
import { createDirectoryOperations, systemClock } from '@quarry/runtime';
import type { FetchNode } from '../../../image/test/support/fetch-node.ts';
import { createBaseDigests } from '../../src/prepare/base-digests.ts';
import type { PreparerDeps } from '../../src/prepare/preparer-deps.ts';

const compute = createCompute({ maxThreads: 0 });

/** Returns the preparer's dependencies for a host with unlimited space. */
export function preparerDepsOf(
  node: FetchNode,
  own: Pick<PreparerDeps, 'writer' | 'lazyFiles' | 'settings'>,
): PreparerDeps {
  return {
    ...node,
    ...own,
    clock: systemClock,
    downloads: createDownloadTable({ clock: systemClock }),
    compute,
    baseDigests: createBaseDigests(compute),
    directoryOperations: createDirectoryOperations(),
    nova: undefined,
    hasSeeder: () => true,
    wasPublic: async () => undefined,
    space: {
      isShared: async () => true,
      reserveInCache: async () => ({ [Symbol.dispose]() {} }),
      fitsOnDisk: async () => true,
      evictFor: async () => {},
    },
    isPrefetchedWithoutRawImage: async () => false,
    observer: { replacedDownload() {}, placedBase() {}, preparedDisk() {}, foundDamagedBase() {}, declined() {} },
    planMs: 100_000,
  };
}
