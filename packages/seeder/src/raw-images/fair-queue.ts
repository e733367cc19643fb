import { createKeyedSemaphore, createSemaphore } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import type { Project } from './decide-shares.ts';

/** Runs a project's work as soon as a slot is available. Rejects with the work's error or the signal's reason. */
export type FairQueue = <T>(project: Project, work: () => Promise<T>, options: Abortable) => Promise<T>;

/**
 * Gives the operator `limit` dedicated slots, so that its work never waits for a tenant. All projects share another
 * `limit` slots, and a single project can hold or queue for at most half of them. With a `limit` of at least 2, one
 * project on its own therefore cannot delay another.
 */
export function createFairQueue(limit: number): FairQueue {
  const ofOperator = createSemaphore(limit);
  const ofUsers = createSemaphore(limit);
  const ofProject = createKeyedSemaphore(Math.max(1, Math.floor(limit / 2)));
  return (project, work, options) => {
    if (project === undefined) return ofOperator.run(work, options);
    return ofProject(project, () => ofUsers.run(work, options), options);
  };
}
