import { summaryPaths } from '@quarry/summaries';
import type { Overview } from '@quarry/summaries';
import type { Abortable } from '@quarry/runtime';
import type { AttemptAccount, Contestant } from '../contestant.ts';
import { forwardConsole } from './forward-console.ts';
import { recordCourse } from './record-course.ts';
import type { Course } from './record-course.ts';

const showOverview = { method: 'GET', path: summaryPaths.overview, role: 'read', isWork: false } as const;

/** Measurements that the report needs in addition to a download method's results. */
export type Recording = Course & Pick<AttemptAccount, 'sourcesByHost'>;

/**
 * Wraps a download method so that it prints the URL of its seeder's console. If `recordings` is given, it also records
 * the storm from the first unshelve and stores the recording under the method's name.
 */
export function watched(contestant: Contestant, recordings: Map<string, Recording> | undefined): Contestant {
  return {
    ...contestant,
    async prepare(stage) {
      const { clock, network, lifecycle, note } = stage;
      const attempt = await contestant.prepare(stage);
      const { seeder } = attempt;
      if (seeder) note(`watch the storm at ${await forwardConsole(seeder.socket, lifecycle)}`);
      if (!recordings) return attempt;
      const over = new AbortController();
      lifecycle.onClose('the recording', () => over.abort());
      const sources = {
        clock,
        readOriginBytes: network.originOutBytes.bind(network),
        readOverview:
          seeder && ((options: Abortable) => seeder.client.call<Overview, object>(showOverview, {}, options)),
      };
      let recording: Promise<Course> | undefined;
      return {
        ...attempt,
        unshelve(unshelve, file, options) {
          recording ??= recordCourse(sources, clock.now() - unshelve.atMs, over);
          return attempt.unshelve(unshelve, file, options);
        },
        async account(options) {
          over.abort();
          const course = { points: [], frames: [], ...(await recording) };
          recordings.set(contestant.name, course); // kept even if collecting stats fails
          const account = await attempt.account(options);
          recordings.set(contestant.name, { ...course, sourcesByHost: account.sourcesByHost });
          return account;
        },
      };
    },
  };
}
