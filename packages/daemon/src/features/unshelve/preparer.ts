import type { ImageRef } from '@quarry/content';
import type { GlanceImage, Preparation, PreparedDisks } from '@quarry/gateway';
import { errorCode, messageOf } from '@quarry/runtime';
import { within } from '../../common/waiting.ts';
import type { FetchLog } from '../../fetch-records/fetch-recorder.ts';
import type { Metrics } from '../../metrics/metrics.ts';
import type { metrics } from './index.ts';
import type { Outlook } from './placer/placer.ts';
import { clearStaleDisks, findPlan } from './planner.ts';
import type { Plan, PlannerDeps } from './planner.ts';
import { refuseStaleDisk } from './refuse-stale-disk.ts';
import { sendSnapshot, type SenderDeps } from './send-snapshot.ts';

export interface PreparerDeps extends Omit<PlannerDeps, 'swarm'>, SenderDeps {
  readonly instancesPath: string;
  readonly metrics: Pick<Metrics<keyof typeof metrics>, 'count' | 'observe'>;
  readonly fetchLog: FetchLog;
}

/** Timeout for each of the two steps before Nova gets the metadata: looking for stale disks, and planning. */
const PLAN_MS = 10_000;
/** Timeout for preparing a disk. Our haproxy.cfg closes connections that are silent for ten minutes. */
const PREPARE_MS = 8 * 60_000;
/** Maximum number of snapshots to remember. */
const MAX_SKIPPED = 1024;

/**
 * Prepares disks while Nova waits for the download of a snapshot. If that is not possible, Nova gets the whole
 * snapshot, and the log has the reason.
 */
export function createPreparer(deps: PreparerDeps): PreparedDisks {
  const { metrics, fetchLog, clock, logger } = deps;
  /** Snapshots that get the ordinary download from now on, so that an action that has failed can be repeated. */
  const skipped = new Set<ImageRef>();
  const running = new Map<ImageRef, AbortController>();

  function skip({ ref, instance }: GlanceImage, error: unknown): undefined {
    if (skipped.has(ref)) return;
    if (skipped.size >= MAX_SKIPPED) skipped.clear();
    skipped.add(ref);
    metrics.count('quarry_unshelve_disks_total', 1, { result: 'downloaded' });
    const isUnexpected = ['PLACER_WRONG_HASH', 'PLACER_NO_DOWNLOAD', 'PLACER_FAILED'].includes(errorCode(error) ?? '');
    const message = `Nova downloads the whole snapshot: ${messageOf(error)}`;
    logger[isUnexpected ? 'warn' : 'info'](message, { image: ref, instance });
  }

  async function run(plan: Plan, { beginAnswer, signal }: Parameters<Preparation['run']>[0]): Promise<boolean> {
    const { ref: image, instance } = plan.image;
    // Nova downloads an image once at a time. So one of two clients is not Nova, and must not get an empty body.
    running.get(image)?.abort(new Error('another client downloads it at the same time'));
    if (running.has(image) || skipped.has(image)) return false;
    const stopping = new AbortController();
    running.set(image, stopping);
    const startedAtMs = clock.now();
    let hasBegun = false;
    const onBuilt =
      beginAnswer &&
      ((): void => {
        hasBegun = true;
        beginAnswer();
      });
    try {
      const bytesBySource = await within(clock, PREPARE_MS, AbortSignal.any([signal, stopping.signal]), (waiting) =>
        sendSnapshot(deps, plan, { ...waiting, onBuilt }),
      );
      const durationMs = clock.now() - startedAtMs;
      const fetchedBytes = bytesBySource.peer + bytesBySource.seeder;
      logger.info('prepared the disk of an instance', { audit: true, image, instance, fetchedBytes, durationMs });
      fetchLog.fetchEnded({ image, via: 'unshelve', durationMs, isOk: true, bytesBySource });
      metrics.count('quarry_unshelve_disks_total', 1, { result: 'prepared' });
      metrics.observe('quarry_unshelve_seconds', durationMs / 1000);
      return true;
    } catch (error) {
      skip(plan.image, error);
      if (hasBegun || signal.aborted) throw error;
      return false;
    } finally {
      running.delete(image);
    }
  }

  return {
    async plan(image, { signal, ...asker }) {
      let outlook: Outlook;
      try {
        outlook = await within(clock, PLAN_MS, signal, (waiting) => clearStaleDisks(deps, image, asker, waiting));
      } catch (error) {
        signal.throwIfAborted();
        await within(clock, PLAN_MS, signal, (waiting) =>
          refuseStaleDisk(image, deps.instancesPath, (instance) => deps.nova.show(instance, asker.caller, waiting)),
        );
        return image.instance === undefined ? undefined : skip(image, error);
      }
      if (outlook.isPlaced) return 'placed';
      if (!outlook.isSpawning || skipped.has(image.ref)) return undefined;
      try {
        const plan = await within(clock, PLAN_MS, signal, (waiting) => findPlan(deps, image, outlook, asker, waiting));
        return { image, run: (options) => run(plan, options) };
      } catch (error) {
        signal.throwIfAborted();
        running.get(image.ref)?.abort(error);
        return skip(image, error);
      }
    },
  };
}
