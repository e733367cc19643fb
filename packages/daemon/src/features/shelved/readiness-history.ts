/** One week of snapshot readiness samples for the console's chart. The seeder persists them in a file. */
import { join } from 'node:path';
import type { Readiness } from '@quarry/pins';
import { readSaved } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import type { ShelvedHistory, ShelvedSample } from '@quarry/summaries';
import * as v from 'valibot';
import { createSaver } from '../../common/state-file.ts';
import { summarizeReadiness } from '../../common/unready-reasons.ts';

const EVERY_MS = 600_000;
const KEEP_MS = 7 * 24 * 3_600_000;

const parseSamples = fromJson(
  v.array(
    v.object({
      atMs: v.number(),
      recentSnapshots: v.number(),
      readyRecentSnapshots: v.number(),
      storeBytes: v.number(),
    }),
  ),
);

interface HistoryDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly directory: string;
  /** Resolves to undefined if readiness has not been evaluated. Never rejects. */
  readonly readiness: () => Promise<Readiness | undefined>;
}

/**
 * Takes a sample every 10 minutes until `lifecycle` closes. The first sample is also delayed, to give hosts time to
 * connect.
 */
export async function openReadinessHistory(deps: HistoryDeps, lifecycle: Lifecycle): Promise<() => ShelvedHistory> {
  const { clock, logger } = deps;
  const path = join(deps.directory, 'shelved-history.json');
  const logLoss = (details: object): void => logger.warn('lost the snapshot readiness history', { ...details });
  let samples: readonly ShelvedSample[] = (await readSaved(path, parseSamples, logLoss)) ?? [];
  const save = createSaver(deps, lifecycle, { path, what: 'snapshot readiness history', content: () => samples });

  const takeSample = async (): Promise<void> => {
    cancel = clock.after(EVERY_MS, () => void takeSample());
    const readiness = await deps.readiness();
    if (!readiness) return;
    const { recentSnapshots, readyRecentSnapshots, storeBytes } = summarizeReadiness(readiness);
    const atMs = clock.wallMs();
    // Also drop samples dated in the future, which remain after the clock has been set back.
    const kept = samples.filter((sample) => sample.atMs < atMs && sample.atMs > atMs - KEEP_MS);
    samples = [...kept, { atMs, recentSnapshots, readyRecentSnapshots, storeBytes }].slice(-KEEP_MS / EVERY_MS);
    save();
  };
  let cancel = clock.after(EVERY_MS, () => void takeSample());
  lifecycle.onClose('snapshot readiness sampling', () => cancel());
  return () => ({ everyMs: EVERY_MS, samples });
}
