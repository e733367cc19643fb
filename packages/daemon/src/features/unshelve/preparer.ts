import type { ImageRef } from '@quarry/content';
import type { GlanceImage, PreparedDisks } from '@quarry/gateway';
import { messageOf, within } from '@quarry/runtime';
import type { FetchLog } from '../../fetch-records/fetch-recorder.ts';
import type { Metrics } from '../../metrics/metrics.ts';
import type { metrics } from './index.ts';
import type { Outlook } from './placer/placer.ts';
import { clearStaleDisks, findPlan } from './planner.ts';
import type { Plan, PlannerDeps } from './planner.ts';
import { createRecentFailures } from './recent-failures.ts';
import { refuseStaleDisk } from './refuse-stale-disk.ts';
import { levelOf, PLAN_MS, runPreparation, type RunOptions } from './run-preparation.ts';
import { sendSnapshot, type SenderDeps } from './send-snapshot.ts';

export interface PreparerDeps extends Omit<PlannerDeps, 'swarm' | 'store'>, SenderDeps {
  readonly instancesPath: string;
  readonly metrics: Pick<Metrics<keyof typeof metrics>, 'count' | 'observe'>;
  readonly fetchLog: FetchLog;
}

/**
 * Prepares disks while Nova waits for the download of a snapshot. If that is not possible, Nova gets the whole
 * snapshot, and the log has the reason.
 */
export function createPreparer(deps: PreparerDeps): PreparedDisks {
  const { metrics, fetchLog, clock, logger, planMs = PLAN_MS } = deps;
  /** Snapshots that get the ordinary download, so that an action that has failed can be repeated. */
  const skipped = createRecentFailures(clock);
  const running = new Map<ImageRef, AbortController>();

  function skip({ ref, instance }: GlanceImage, error: unknown): undefined {
    if (skipped.has(ref)) return;
    skipped.add(ref);
    metrics.count('quarry_unshelve_disks_total', 1, { result: 'downloaded' });
    logger[levelOf(error)](`Nova downloads the whole snapshot: ${messageOf(error)}`, { image: ref, instance });
  }

  async function run(plan: Plan, options: RunOptions): Promise<boolean> {
    const { ref: image, instance } = plan.image;
    // Nova downloads an image once at a time. So one of two clients is not Nova, and must not get an empty body.
    running.get(image)?.abort(new Error('another client downloads it at the same time'));
    if (running.has(image) || skipped.has(image)) return false;
    const stopping = new AbortController();
    running.set(image, stopping);
    return await runPreparation(clock, options, {
      stopping: stopping.signal,
      place: (placing) => sendSnapshot(deps, plan, placing),
      onPlaced({ durationMs, bytesBySource }) {
        const fetchedBytes = bytesBySource.peer + bytesBySource.seeder;
        logger.info('prepared the disk of an instance', { audit: true, image, instance, fetchedBytes, durationMs });
        fetchLog.fetchEnded({ image, via: 'unshelve', durationMs, isOk: true, bytesBySource });
        metrics.count('quarry_unshelve_disks_total', 1, { result: 'prepared' });
        metrics.observe('quarry_unshelve_seconds', durationMs / 1000);
      },
      onFailed: (error) => skip(plan.image, error),
    }).finally(() => running.delete(image));
  }

  return {
    async plan(image, { signal, ...requester }) {
      let outlook: Outlook;
      try {
        outlook = await within(clock, planMs, signal, (abortOptions) =>
          clearStaleDisks(deps, image, requester, abortOptions),
        );
      } catch (error) {
        signal.throwIfAborted();
        await within(clock, planMs, signal, (abortOptions) =>
          refuseStaleDisk(image, deps.instancesPath, (instance) =>
            deps.nova.show(instance, requester.caller, abortOptions),
          ),
        );
        return image.instance === undefined ? undefined : skip(image, error);
      }
      if (outlook.isPlaced) return 'placed';
      if (!outlook.isSpawning || skipped.has(image.ref)) return undefined;
      try {
        const plan = await within(clock, planMs, signal, (abortOptions) =>
          findPlan(deps, image, outlook, requester, abortOptions),
        );
        return { image, run: (options) => run(plan, options) };
      } catch (error) {
        signal.throwIfAborted();
        running.get(image.ref)?.abort(error);
        return skip(image, error);
      }
    },
  };
}
