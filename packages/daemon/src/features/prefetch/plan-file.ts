/** Stores each plan in a JSON file, so that it continues after a restart and an operator can read it. */
import { mkdir, readdir, readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { messageOf, replaceFile } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import { fromJson, textAs } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { DaemonError } from '../../common/daemon-error.ts';
import type { PlanTask } from '../../images/run-prefetch-plan.ts';
import type { PlanState, PrefetchRequest } from './api.ts';

export interface StoredPlan {
  readonly version: 1;
  readonly id: string;
  readonly createdAtMs: number;
  readonly state: PlanState;
  readonly request: PrefetchRequest;
  readonly tasks: readonly PlanTask[];
}

const NAME = /^[0-9a-z-]{1,64}$/;

export type PlanFiles = ReturnType<typeof createPlanFiles>;

export function createPlanFiles({ logger }: { readonly logger: Logger }, directory: string) {
  const pathOf = (id: string): string => join(directory, `${id}.json`);
  const readOne = async (id: string): Promise<StoredPlan | undefined> => {
    try {
      return fromJson(planSchema(id))(await readFile(pathOf(id), 'utf8'));
    } catch (error) {
      logger.warn('skipped a damaged or unreadable file of a prefetch', { path: pathOf(id), error });
      return undefined;
    }
  };
  return {
    /** Latest first. Files that cannot be read are skipped and stay as they are. */
    async load(): Promise<readonly StoredPlan[]> {
      const names = await readdir(directory).catch(() => []); // none was ever saved
      const ids = names.flatMap((name) => (name.endsWith('.json') ? [name.slice(0, -5)] : []));
      const plans = await Promise.all(ids.filter((id) => NAME.test(id)).map(readOne));
      return plans.filter((plan) => plan !== undefined).sort((a, b) => b.createdAtMs - a.createdAtMs);
    },
    /** Durable when resolved. */
    async save(plan: StoredPlan): Promise<void> {
      try {
        await mkdir(directory, { recursive: true, mode: 0o700 });
        await replaceFile(pathOf(plan.id), `${JSON.stringify(plan)}\n`);
      } catch (cause) {
        const message = `cannot save prefetch ${plan.id} in ${directory}: ${messageOf(cause)}`;
        throw new DaemonError('DAEMON_FILE_UNUSABLE', message, { cause, details: { directory, plan: plan.id } });
      }
    },
    remove: (id: string): Promise<void> => rm(pathOf(id), { force: true }),
  };
}

const planSchema = (id: string) =>
  v.looseObject({
    version: v.literal(1),
    id: v.literal(id),
    createdAtMs: v.number(),
    state: v.picklist(['running', 'complete', 'incomplete', 'cancelled']),
    request: v.looseObject({
      images: v.array(v.string()),
      nodes: v.array(v.string()),
      zones: v.array(v.string()),
      percent: v.number(),
    }),
    tasks: v.array(taskSchema),
  });

const taskSchema = v.looseObject({
  image: v.string(),
  peer: textAs<PlanTask['peer']>(),
  zone: v.string(),
  state: v.picklist(['waiting', 'asked', 'fetching', 'complete', 'failed', 'refused', 'unreachable', 'cancelled']),
  wantedBytes: v.number(),
  presentBytes: v.number(),
});
