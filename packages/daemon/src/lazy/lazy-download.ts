/** The chunks of one lazy file: keeps them here and on the seeders, answers reads, and downloads the rest. */
import type { ImageCatalog, PackId, PackStore } from '@quarry/content';
import { createDescriptorCache } from '@quarry/image';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import type { QuarrySwarm } from '../cluster/quarry-swarm.ts';
import { sumSources } from '../common/call-types.ts';
import type { FetchLog } from '../fetch-records/fetch-recorder.ts';
import type { RawFiles } from '../images/raw-files.ts';
import type { SeederRef, SeederRefs } from '../images/seeder-refs.ts';
import type { Metrics } from '../metrics/metrics.ts';
import { fillView, progressOf } from './fill-view.ts';
import type { GuestPriority } from './guest-priority.ts';
import { lazyId } from './lazy-state.ts';
import type { LazyState } from './lazy-state.ts';
import { createViewReader } from './view-reader.ts';
import type { ViewReader } from './view-reader.ts';

export interface LazyDownloadDeps {
  readonly store: PackStore;
  readonly catalog: Pick<ImageCatalog, 'findRecords'>;
  readonly swarm: Pick<QuarrySwarm, 'fetch' | 'findDescriptor' | 'readChunks' | 'hasTombstone' | 'reportNoSource'>;
  readonly rawFiles: RawFiles;
  readonly seederRefs: SeederRefs;
  readonly priority: GuestPriority;
  readonly fetchLog?: FetchLog | undefined;
  readonly metrics: Pick<Metrics, 'count'>;
  readonly clock: Clock;
  readonly logger: Logger;
}

export interface LazyDownload {
  readonly read: ViewReader;
  /** Pins the chunks, and makes them arrive in the file. Resolves to the reference on the seeders. Idempotent. */
  begin(abortOptions: Abortable): Promise<SeederRef>;
  /** Resolves to a new name of the complete file. May be repeated after an error. */
  complete(isPrioritised: () => Promise<boolean>): Promise<string>;
  /** Ends what `begin` has begun. */
  release(): Promise<void>;
}

/** `isNew`: this run of the daemon has created the file. */
export function createLazyDownload(
  deps: LazyDownloadDeps,
  { view, directory }: Pick<LazyState, 'view' | 'directory'>,
  { isNew, signal }: Abortable & { readonly isNew: boolean },
): LazyDownload {
  const { store, swarm, rawFiles, metrics } = deps;
  const { manifest } = view;
  const reason = `lazy:${lazyId(manifest.id, directory)}`;
  let seederRef: SeederRef | undefined;
  let begun: Promise<unknown> | undefined;

  /** Reads do not depend on the store, which may fail, or lose a descriptor in a power cut. */
  const findPack = async (pack: PackId) =>
    (await store.findPack(pack, { signal }).catch(() => undefined)) ??
    (await swarm.findDescriptor(pack, { secret: manifest.secrets.get(pack), signal }));
  const descriptorOf = createDescriptorCache({ store: { findPack } }, manifest, { signal });
  const onNoSource = (): void => swarm.reportNoSource(view.record);
  const read = createViewReader(
    {
      ...deps,
      descriptorOf,
      readChunks: swarm.readChunks,
      onNoSource,
      // A pack whose first chunk arrives before `begin` would get a file of its own.
      keep: async (piece) => {
        if (!begun) throw new Error('the file has not begun');
        await begun;
        await store.writePiece(piece, { signal });
      },
      onWait: (ms) => metrics.count('quarry_lazy_read_wait_seconds_total', ms / 1000),
    },
    manifest,
    { signal },
  );
  return {
    read,
    async begin(abortOptions) {
      const ref = (seederRef ??= deps.seederRefs.keep(view));
      begun = store.pin(manifest.packs, reason).then(() => rawFiles.begin(view, { directory, ...abortOptions }));
      await begun;
      return ref;
    },
    async complete(isPrioritised) {
      await countedFill(deps, view, isNew, (counting) =>
        fillView({ ...deps, swarm: counting, descriptorOf, isPrioritised, onNoSource }, view, { signal }),
      );
      const { path } = await rawFiles.complete(view, { directory, signal });
      return path;
    },
    async release() {
      await store.unpin(reason);
      seederRef?.release();
      seederRef = undefined;
    },
  };
}

/** Shows the file as a running download, and counts its data when it is complete. */
async function countedFill(
  { store, swarm, fetchLog }: LazyDownloadDeps,
  { manifest }: LazyState['view'],
  isNew: boolean,
  fill: (swarm: Pick<QuarrySwarm, 'fetch'>) => Promise<void>,
): Promise<void> {
  const { doneBytes: local, totalBytes } = progressOf(store, manifest);
  let fetched = sumSources([]);
  const missingBytes = (): number => Math.max(0, totalBytes - local - fetched.peer - fetched.seeder);
  const progress = () => ({ localBytes: 0, missingBytes: missingBytes() });
  using _running = fetchLog?.fetchBegan?.({ via: 'base', progress });
  await fill({
    async fetch(wants, options) {
      const report = await swarm.fetch(wants, options);
      fetched = sumSources([fetched, report.bytesBySource]);
      return report;
    },
  });
  // The source of the chunks that guests have read first is unknown, so they do not count as shared.
  if (isNew || local < totalBytes)
    fetchLog?.lazyFileFilled?.({ local, peer: fetched.peer, seeder: fetched.seeder + missingBytes(), origin: 0 });
}
