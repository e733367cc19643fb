import { summaryPaths } from '@quarry/summaries';
import type { Overview } from '@quarry/summaries';
import type { Abortable } from '@quarry/runtime';
import type { RunStats, DownloadMethod } from '../download-method.ts';
import { forwardConsole } from './forward-console.ts';
import { recordTimeline } from './record-timeline.ts';
import type { Timeline } from './record-timeline.ts';

const showOverview = { method: 'GET', path: summaryPaths.overview, role: 'read', isWork: false } as const;

/** Measurements that the report needs in addition to a download method's results. */
export type Recording = Timeline & Pick<RunStats, 'sourcesByHost'>;

/**
 * Wraps a download method so that it prints the URL of its seeder's console. If `recordings` is given, it also records
 * the storm from the first unshelve and stores the recording under the method's name.
 */
export function watched(method: DownloadMethod, recordings: Map<string, Recording> | undefined): DownloadMethod {
  return {
    ...method,
    async prepare(context) {
      const { clock, network, glance, lifecycle, note } = context;
      const methodRun = await method.prepare(context);
      const { seeder } = methodRun;
      if (seeder) note(`watch the storm at ${await forwardConsole(seeder.socket, lifecycle)}`);
      if (!recordings) return methodRun;
      const over = new AbortController();
      lifecycle.onClose('the recording', () => over.abort());
      const sources = {
        clock,
        // Seeders share Glance's machine, so its link omits their reads and includes what they send from their caches.
        // Without a seeder the link is more precise, because Glance also counts data that is still in socket buffers.
        readStoreBytes: (options: Abortable) => (seeder ? glance.sentBytes(options) : network.originOutBytes(options)),
        readOverview:
          seeder && ((options: Abortable) => seeder.client.call<Overview, object>(showOverview, {}, options)),
      };
      let recording: Promise<Timeline> | undefined;
      return {
        ...methodRun,
        unshelve(unshelve, file, options) {
          recording ??= recordTimeline(sources, clock.now() - unshelve.atMs, over);
          return methodRun.unshelve(unshelve, file, options);
        },
        async stats(options) {
          over.abort();
          const timeline = { points: [], frames: [], ...(await recording) };
          recordings.set(method.name, timeline); // kept even if collecting stats fails
          const stats = await methodRun.stats(options);
          recordings.set(method.name, { ...timeline, sourcesByHost: stats.sourcesByHost });
          return stats;
        },
      };
    },
  };
}
