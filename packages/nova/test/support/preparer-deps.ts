import { createDownloadTable } from '@quarry/download/records';
import { createCompute } from '@quarry/image';
import { createFileNames, systemClock } from '@quarry/runtime';
import type { FetchNode } from '../../../image/test/support/fetch-node.ts';
import { createBaseDigests, type BaseDigests } from '../../src/prepare/base-digests.ts';
import type { PreparerDeps } from '../../src/prepare/preparer-deps.ts';

const compute = createCompute({ maxThreads: 0 });

/** The services of a host that has room for everything. */
export function preparerDepsOf(
  node: FetchNode,
  own: Pick<PreparerDeps, 'placer' | 'lazyFiles' | 'settings'>,
): PreparerDeps & { readonly baseDigests: BaseDigests } {
  return {
    ...node,
    ...own,
    clock: systemClock,
    downloads: createDownloadTable({ clock: systemClock }),
    compute,
    baseDigests: createBaseDigests({ clock: systemClock, compute }),
    fileNames: createFileNames(),
    nova: undefined,
    hasSeeder: () => true,
    room: {
      isShared: async () => true,
      reserveInCache: async () => ({ [Symbol.dispose]() {} }),
      fitsOnDisk: async () => true,
      evictFor: async () => {},
    },
    isBroughtWithoutRawImage: async () => false,
    observer: { placedBase() {}, preparedDisk() {}, declined() {} },
    planMs: 100_000,
  };
}
