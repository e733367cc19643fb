import { join } from 'node:path';
import type { ImageRef } from '@quarry/content';
import type { HostGroups } from '@quarry/pins';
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
  readonly hostList: Pick<HostGroups, 'groupOf'>;
  readonly memberReports: Pick<MemberReports, 'provide'>;
  readonly clock: Clock;
  readonly logger: Logger;
}

const DAY_MS = 86_400_000;
/** A request of this age has half the weight of a new one. */
const HALF_LIFE_MS = 3 * DAY_MS;
/** The maximum number of images in the saved file. */
const MAX_SAVED = 16_384;
const MAX_REPORTED = 1000;
/** The weight of a single request after six half-lives. Smaller counts are dropped. */
const MIN_COUNT = 1 / 64;
/** Keeps the counts finite if the host's clock jumps from 1970 to the present. */
const MAX_HALF_LIVES = 500;
/** Caps a reported count, in case a node reports an implausible value. */
const MAX_PER_DAY = 100_000;

export type ImageDemand = Awaited<ReturnType<typeof openImageDemand>>;

/**
 * Tracks how often each image is requested on this host. A seeder also aggregates the counts from approved hosts, and
 * from no others, because the counts decide what `quarry prefetch --popular` pins on every host.
 */
export async function openImageDemand(deps: DemandDeps, lifecycle: Lifecycle) {
  const { clock, logger, swarm } = deps;
  const path = join(deps.config.node.dataDirectory, 'demand.json');
  const saved = await readSaved(path, fromJson(fileSchema), (details) =>
    logger.warn('the saved image request counts were corrupt; counting restarts from zero', details),
  );
  const counts = createRequestCounts(clock.wallMs(), saved?.images);
  const save = createSaver(deps, lifecycle, {
    path,
    what: 'the image request counts',
    content: () => ({ version: 1, images: counts.state(clock.wallMs()) }),
  });
  deps.memberReports.provide('demand', () => ({ images: counts.top(MAX_REPORTED, clock.wallMs()) }));
  const isApproved = (peer: string): boolean => deps.hostList.groupOf(peer) !== undefined;
  const reports = new Map<string, { readonly atMs: number; readonly images: ReadonlyMap<string, number> }>();
  /** Requests per day, summed over all other hosts. */
  let reported: ReadonlyMap<string, number> = new Map();
  return {
    /** Counts a request on this host. */
    note(image: ImageRef): void {
      counts.note(image, clock.wallMs());
      save();
    },
    /** Returns an image's requests per day. On a seeder, this includes other hosts' counts as of the last `refresh`. */
    perDay: (image: ImageRef): number => (reported.get(image) ?? 0) + counts.perDay(image, clock.wallMs()),
    /**
     * On a seeder, collects the counts from the approved hosts. Resolves to the peer IDs of those that did not
     * respond, whose last report remains valid for a day. Rejects only if the signal is aborted, with the signal's
     * reason.
     */
    async refresh({ signal }: AbortOptions): Promise<{ readonly unreachable: readonly string[] }> {
      const unreachable: string[] = [];
      await requestFromEach(
        deps.self.role === 'seeder' ? swarm.members().filter(({ peer }) => isApproved(peer)) : [],
        { clock, signal },
        async ({ peer }, options) => {
          const images = reportedCounts(await swarm.requestReport(peer, 'demand', {}, options));
          reports.set(peer, { atMs: clock.now(), images });
        },
        ({ peer }, error) => {
          unreachable.push(peer);
          logger.debug('a host did not report its image request counts', { peer, code: errorCode(error) });
        },
      );
      const sums = new Map<string, number>();
      for (const [peer, { atMs, images }] of reports) {
        if (clock.now() - atMs > DAY_MS || !isApproved(peer)) reports.delete(peer);
        else for (const [image, perDay] of images) sums.set(image, (sums.get(image) ?? 0) + perDay);
      }
      reported = sums;
      return { unreachable };
    },
  };
}

interface SavedCounts {
  /** When counting started (`sinceMs`) and when the counts were taken (`atMs`), in Unix milliseconds. */
  readonly sinceMs: number;
  readonly atMs: number;
  readonly counts: readonly (readonly [image: string, count: number])[];
}

/**
 * Counts requests with exponential decay: c(t) = Σ 2^((tᵢ − t) / halfLife). At a steady r requests per day, c converges
 * to r × halfLife / ln 2, so r can be derived from c. With a short history c has not converged yet, so the estimate is
 * scaled up to compensate. The history is treated as at least one day long.
 */
export function createRequestCounts(startMs: number, saved?: SavedCounts) {
  // Counts are stored relative to `baseMs`. Later requests get a larger weight, so old counts never need updating.
  let baseMs = Math.min(saved?.atMs ?? startMs, startMs);
  const sinceMs = Math.min(saved?.sinceMs ?? startMs, startMs);
  const counts = new Map<string, number>(saved?.counts);
  let latestMs = baseMs;
  /** If the clock was set back, the latest time seen so far is used. */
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
    /** Returns the most requested images with their requests per day. */
    top: (most: number, nowMs: number): (readonly [string, number])[] =>
      sorted()
        .slice(0, most)
        .map(([image]) => [image, perDay(image, nowMs)]),
    /** Returns the state to persist, after dropping rarely requested images. */
    state(nowMs: number): SavedCounts {
      const weight = weightAt(nowMs);
      for (const [place, [image, count]] of sorted().entries())
        if (place >= MAX_SAVED || count / weight < MIN_COUNT) counts.delete(image);
        else counts.set(image, count / weight);
      baseMs = latestMs;
      return { sinceMs, atMs: latestMs, counts: [...counts] };
    },
  };
}

const countSchema = v.tuple([v.string(), amount]);
const fileSchema = v.object({ images: v.object({ sinceMs: amount, atMs: amount, counts: v.array(countSchema) }) });

/** Parses a node's demand report, skipping invalid entries. */
function reportedCounts(answer: unknown): ReadonlyMap<string, number> {
  const { images = [] } = tryParse(v.object({ images: v.array(v.unknown()) }), answer) ?? {};
  const counts = images.slice(0, MAX_REPORTED).filter((one) => v.is(countSchema, one));
  return new Map(counts.map(([image, perDay]) => [image, Math.min(perDay, MAX_PER_DAY)]));
}
