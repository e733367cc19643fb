import { mkdir, readFile } from 'node:fs/promises';
import { availableParallelism } from 'node:os';
import { dirname, join } from 'node:path';
import type { GlanceOrigin } from '@quarry/origin';
import { isShelvedSnapshot } from '@quarry/pins';
import { createRateLimit, readSaved, replaceFile } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import {
  createWatchTable,
  decodeWatchState,
  decodeWatchStateInParts,
  defaultPolicy,
  emptyState,
  encodeWatchState,
  selectAll,
} from '@quarry/seeder';
import type { WatchState } from '@quarry/seeder';
import { evictImages, createSeedService, createWatcher, listGlance, listOrigin } from '@quarry/seeder/watch';
import type { SeedServiceDeps, Watcher, WatcherDeps } from '@quarry/seeder/watch';
import { readWatchRules } from '../../config/watch-rules.ts';
import type { Config } from '../../config/config.ts';
import type { PinLimits } from '../../config/pins-section.ts';
import { serveLeases, type LeaseCallsDeps } from '../../images/lease-calls.ts';
import type { Purges } from '../../images/purges.ts';
import type { SkippedItems } from '../../images/skipped-items.ts';
import { openAllowanceFile } from './allowance-file.ts';

/**
 * Concurrency for images that hosts have offered or are waiting for: one per CPU core. The minimum of two lets one
 * image wait for data while another is being hashed.
 */
const MAX_CONCURRENT = Math.max(2, availableParallelism());

/**
 * Opens the watcher with its policy and saved state, and starts serving lease renewals from hosts.
 * @throws ConfigError, SeederError SEEDER_BAD_POLICY
 */
export async function openWatcher(
  deps: Omit<SeedServiceDeps, 'rate'> &
    Omit<WatcherDeps, 'table' | 'file' | 'allowanceFile' | 'lister' | 'seedService' | 'needsReplicaHost'> & {
      readonly pinLimits: PinLimits;
      /** Undefined if the origin is not Glance. */
      readonly glance: GlanceOrigin | undefined;
      readonly skipped: SkippedItems;
      readonly purges: Pick<Purges, 'find' | 'attach'>;
      readonly network: LeaseCallsDeps['network'];
    },
  { node, watch, origin: { kind } }: Config,
): Promise<Watcher> {
  const { origin, glance, pinLimits, clock } = deps;
  const { policy = glance ? defaultPolicy(pinLimits.recentMs) : selectAll, hours } = readWatchRules(watch);
  const file = createWatchFile(deps, join(node.dataDirectory, 'watch', 'state.json'));
  const allowanceFile = await openAllowanceFile(deps, join(node.dataDirectory, 'watch', 'background-reads.jsonl'));
  const table = createWatchTable(
    await file.load(),
    { ...policy, stores: watch.stores },
    allowanceFile.allowances,
    deps.purges.find,
  );
  const rate = createRateLimit(clock, watch.bytesPerSecond);
  const seedService = createSeedService({ ...deps, rate });
  deps.rawImageBuilder?.onNoSpace((bytes) => evictImages({ cache: deps.cache, table, seedService }, bytes));
  const lister = glance ? listGlance(glance, deps.skipped) : listOrigin(origin, deps.skipped);
  // With replication enabled, a shelved snapshot is read in the background only if some host has capacity for a
  // replica. With replication disabled, the snapshot can only be stored on this seeder, so no host is required.
  const needsReplicaHost: WatcherDeps['needsReplicaHost'] = (image) =>
    isShelvedSnapshot(image) && pinLimits.shelvedReplicas > 1;
  const watcher = createWatcher(
    { ...deps, table, file, allowanceFile, lister, seedService, needsReplicaHost },
    { store: kind, everyMs: watch.everyMs, maxConcurrent: MAX_CONCURRENT, hours },
  );
  deps.purges.attach(watcher);
  if (watcher.handleLease) serveLeases(deps, watcher.handleLease, () => watch.everyMs > 0 && !watcher.lastPass());
  return watcher;
}

export function createWatchFile({ logger }: { readonly logger: Logger }, path: string) {
  const salvage = async (): Promise<WatchState> =>
    (await readSaved(path, decodeWatchState, (details) =>
      logger.warn('the saved image list is corrupt; rebuilding it', details),
    )) ?? emptyState;
  return {
    /**
     * Loads the saved state. If the file is unreadable, it is set aside and the store is listed again. Images that are
     * already seeded are not read again.
     */
    load: (): Promise<WatchState> => readFile(path, 'utf8').then(decodeWatchStateInParts).catch(salvage),
    save: createSave({ logger }, path),
  };
}

/**
 * The returned function resolves when its state or a later one is durable. It never rejects, because losing the file
 * only costs another listing after a restart.
 */
function createSave({ logger }: { readonly logger: Logger }, path: string): (state: () => WatchState) => Promise<void> {
  let writing: Promise<void> | undefined;
  let next: Promise<void> | undefined;
  const write = async (state: WatchState): Promise<void> => {
    try {
      await mkdir(dirname(path), { recursive: true, mode: 0o700 });
      await replaceFile(path, encodeWatchState(state));
    } catch (error) {
      logger.warn('cannot save the image list; it will be rebuilt after a restart', { path, error });
    }
  };
  const begin = (state: () => WatchState): Promise<void> => {
    const done = write(state()).finally(() => {
      if (writing === done) writing = undefined;
    });
    writing = done;
    return done;
  };
  return (state) => {
    if (!writing) return begin(state);
    next ??= writing.then(() => {
      next = undefined;
      return begin(state);
    });
    return next;
  };
}
