import { join } from 'node:path';
import type { ImageRef } from '@quarry/content';
import { errorCode, readSaved } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger, AbortOptions } from '@quarry/runtime';
import { amount, fromJson, tryParse } from '@quarry/runtime/schema';
import type { Role } from '@quarry/tracker';
import * as v from 'valibot';
import type { MemberReports } from '../cluster/member-reports.ts';
import type { QuarrySwarm } from '../cluster/quarry-swarm.ts';
import { createSaver } from '../common/state-file.ts';
import { requestFromEach } from '../common/timeouts.ts';
import type { Config } from '../config/config.ts';

interface DemandDeps {
  readonly config: Config;
  readonly self: { readonly role: Role };
  readonly swarm: Pick<QuarrySwarm, 'members' | 'requestReport'>;
  readonly memberReports: Pick<MemberReports, 'provide'>;
  readonly clock: Clock;
  readonly logger: Logger;
}

const DAY_MS = 86_400_000;
/** A request of this age counts half. */
const HALF_LIFE_MS = 3 * DAY_MS;
/** Maximum number of images in the saved file, and in the answer to a seeder. */
const MAX_SAVED = 16_384;
const MAX_REPORTED = 1000;
/** Count of a single request after six half-lives. Smaller counts are removed. */
const FORGOTTEN = 1 / 64;
/** Keeps counts finite if the clock of a host jumps from 1970 to now. */
const MAX_HALF_LIVES = 500;
/** Upper limit for a reported count, in case a node reports nonsense. */
const MAX_PER_DAY = 100_000;

export type ImageDemand = Awaited<ReturnType<typeof openImageDemand>>;

/** How often images are requested: counted on this host, and on a seeder also on the other hosts. */
export async function openImageDemand(deps: DemandDeps, lifecycle: Lifecycle) {
  const { clock, logger, swarm } = deps;
  const path = join(deps.config.node.dataDirectory, 'demand.json');
  const saved = await readSaved(path, fromJson(fileSchema), (details) =>
    logger.warn('the saved counts of image requests were damaged. Counting begins at zero', details),
  );
  const counts = createRequestCounts(clock.wallMs(), saved?.images);
  const save = createSaver(deps, lifecycle, {
    path,
    what: 'the counts of image requests',
    content: () => ({ version: 1, images: counts.state(clock.wallMs()) }),
  });
  deps.memberReports.provide('demand', () => ({ images: counts.top(MAX_REPORTED, clock.wallMs()) }));
  const reports = new Map<string, { readonly atMs: number; readonly images: ReadonlyMap<string, number> }>();
  /** Requests per day on all other hosts. */
  let reported: ReadonlyMap<string, number> = new Map();
  return {
    /** Counts a request on this host. */
    note(image: ImageRef): void {
      counts.note(image, clock.wallMs());
      save();
    },
    /** Requests per day. On a seeder, the counts of other hosts are those of the last `refresh`. */
    perDay: (image: ImageRef): number => (reported.get(image) ?? 0) + counts.perDay(image, clock.wallMs()),
    /**
     * On a seeder, asks all other hosts for their counts. Resolves to the peer ids of those that did not answer. Their
     * last answer counts for a day. Rejects only with the signal's reason.
     */
    async refresh({ signal }: AbortOptions): Promise<{ readonly unreachable: readonly string[] }> {
      const unreachable: string[] = [];
      await requestFromEach(
        deps.self.role === 'seeder' ? swarm.members() : [],
        { clock, signal },
        async ({ peer }, options) => {
          const images = reportedCounts(await swarm.requestReport(peer, 'demand', {}, options));
          reports.set(peer, { atMs: clock.now(), images });
        },
        ({ peer }, error) => {
          unreachable.push(peer);
          logger.debug('a host did not report its requests', { peer, code: errorCode(error) });
        },
      );
      const sums = new Map<string, number>();
      for (const [peer, { atMs, images }] of reports) {
        if (clock.now() - atMs > DAY_MS) reports.delete(peer);
        else for (const [image, perDay] of images) sums.set(image, (sums.get(image) ?? 0) + perDay);
      }
      reported = sums;
      return { unreachable };
    },
  };
}

interface SavedCounts {
  /** Unix times: start of the statistics, and time of the counts. */
  readonly sinceMs: number;
  readonly atMs: number;
  readonly counts: readonly (readonly [image: string, count: number])[];
}

/**
 * Counts requests with a half-life: c(t) = Σ 2^((tᵢ − t) / halfLife). With r requests per day, c approaches r ×
 * halfLife / ln 2, so r follows from c. Young statistics are divided by the part that c could have reached, with at
 * least one day.
 */
export function createRequestCounts(startMs: number, saved?: SavedCounts) {
  // Counts are stored as of `baseMs`: a later request weighs more, so that old counts need no update.
  let baseMs = Math.min(saved?.atMs ?? startMs, startMs);
  const sinceMs = Math.min(saved?.sinceMs ?? startMs, startMs);
  const counts = new Map<string, number>(saved?.counts);
  let latestMs = baseMs;
  /** If the clock was set back, the latest known time counts. */
  const weightAt = (nowMs: number): number => {
    latestMs = Math.max(latestMs, nowMs);
    return 2 ** Math.min((latestMs - baseMs) / HALF_LIFE_MS, MAX_HALF_LIVES);
  };
  const perDay = (image: string, nowMs: number): number => {
    const countedMs = Math.max(DAY_MS, nowMs - sinceMs);
    const reached = (HALF_LIFE_MS / Math.LN2) * (1 - 2 ** (-countedMs / HALF_LIFE_MS));
    return ((counts.get(image) ?? 0) / weightAt(nowMs) / reached) * DAY_MS;
  };
  const sorted = (): (readonly [string, number])[] => [...counts].sort(([, a], [, b]) => b - a);
  return {
    perDay,
    note: (image: string, nowMs: number): void => void counts.set(image, (counts.get(image) ?? 0) + weightAt(nowMs)),
    /** The most requested images, with their requests per day. */
    top: (most: number, nowMs: number): (readonly [string, number])[] =>
      sorted()
        .slice(0, most)
        .map(([image]) => [image, perDay(image, nowMs)]),
    /** For the saved file. Removes images that were rarely requested. */
    state(nowMs: number): SavedCounts {
      const weight = weightAt(nowMs);
      for (const [place, [image, count]] of sorted().entries())
        if (place >= MAX_SAVED || count / weight < FORGOTTEN) counts.delete(image);
        else counts.set(image, count / weight);
      baseMs = latestMs;
      return { sinceMs, atMs: latestMs, counts: [...counts] };
    },
  };
}

const countSchema = v.tuple([v.string(), amount]);
const fileSchema = v.object({ images: v.object({ sinceMs: amount, atMs: amount, counts: v.array(countSchema) }) });

/** Parses the answer of a node, and skips invalid entries. */
function reportedCounts(answer: unknown): ReadonlyMap<string, number> {
  const { images = [] } = tryParse(v.object({ images: v.array(v.unknown()) }), answer) ?? {};
  const counts = images.slice(0, MAX_REPORTED).filter((one) => v.is(countSchema, one));
  return new Map(counts.map(([image, perDay]) => [image, Math.min(perDay, MAX_PER_DAY)]));
}
