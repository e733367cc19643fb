/** Persists a seeder's `ServedProjects`, and merges those of the other seeders, any of which can take over placement. */
import { join } from 'node:path';
import type { PeerId } from '@quarry/content';
import { createServedProjects, onlyGroupOf, type ServedProjects } from '@quarry/pins';
import { readSaved, within, type Abortable, type Lifecycle } from '@quarry/runtime';
import { amount, fromJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { pageOf, readPages } from '../cluster/report-pages.ts';
import { createSaver } from '../common/state-file.ts';
import type { PinLimits } from '../config/pins-section.ts';
import type { Base } from './base.ts';
import type { Cluster } from './open-cluster.ts';

interface ServedParts {
  readonly base: Pick<Base, 'config' | 'clock' | 'logger'>;
  readonly cluster: Pick<Cluster, 'swarm' | 'hostList' | 'memberReports'>;
  readonly pinLimits: PinLimits;
}

const SAVE_WITHIN_MS = 5000;
/** A seeder that has just connected is asked within `CHECK_MS`, and from then on every `MERGE_MS`. */
const CHECK_MS = 2000;
const MERGE_MS = 60_000;

const visitsSchema = v.array(v.object({ project: v.string(), host: v.string(), group: v.string(), atMs: amount }));
const fileSchema = v.object({ visits: visitsSchema });
const pageSchema = v.object({ images: visitsSchema, next: v.optional(v.string()) });

export async function openServedProjects(
  { base, cluster, pinLimits }: ServedParts,
  lifecycle: Lifecycle,
): Promise<ServedProjects> {
  const { clock, logger } = base;
  const { swarm, hostList } = cluster;
  const path = join(base.config.node.dataDirectory, 'served-projects.json');
  const saved = await readSaved(path, fromJson(fileSchema), (details) =>
    logger.warn('the saved list of the projects that each host group has served is corrupt; rebuilding it', details),
  );
  const served: ServedProjects = createServedProjects({
    hostList,
    singleGroup: () => (pinLimits.singleGroup ? onlyGroupOf(hostList.allGroups()) : undefined),
    recentMs: pinLimits.recentMs,
    onChange: createSaver(base, lifecycle, {
      path,
      what: 'the projects that each host group has served',
      content: () => ({ version: 1, visits: served.all() }),
      withinMs: SAVE_WITHIN_MS,
    }),
  });
  for (const visit of saved?.visits ?? []) served.note(visit);
  cluster.memberReports.provide('served-projects', (query) =>
    pageOf(new Map(served.all().map((visit) => [`${visit.project} ${visit.host} ${visit.group}`, visit])), query),
  );

  const askedAtMs = new Map<PeerId, number>();
  const merge = async (seeder: PeerId, options: Abortable): Promise<void> => {
    askedAtMs.set(seeder, clock.now());
    const pages = readPages(pageSchema, (query) => swarm.requestReport(seeder, 'served-projects', query, options));
    for await (const page of pages) for (const visit of page.images) served.note(visit);
  };
  const check = (): void => {
    for (const { peer, role } of swarm.members())
      if (role === 'seeder' && clock.now() - (askedAtMs.get(peer) ?? -Infinity) >= MERGE_MS)
        within(clock, MERGE_MS, lifecycle.signal, (options) => merge(peer, options)).catch((error: unknown) =>
          logger.debug('a seeder did not report its projects', { peer, error }),
        );
    cancel = clock.after(CHECK_MS, check);
  };
  let cancel = clock.after(CHECK_MS, check);
  lifecycle.onClose('the exchange of served projects', () => cancel());
  return served;
}
