import { createKeyedSemaphore, createSemaphore } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import type { Project } from './decide-shares.ts';

/** Runs the work of a project when it is its turn. Rejects like the work, or with the signal's reason. */
export type FairTurns = <T>(project: Project, work: () => Promise<T>, options: Abortable) => Promise<T>;

/**
 * The operator has `limit` places, and never waits for a user. All projects together have as many, and one project has
 * at most half of them, in the queue or at work. If `limit` is at least 2, one project alone delays no other.
 */
export function createFairTurns(limit: number): FairTurns {
  const ofOperator = createSemaphore(limit);
  const ofUsers = createSemaphore(limit);
  const ofProject = createKeyedSemaphore(Math.max(1, Math.floor(limit / 2)));
  return (project, work, options) => {
    if (project === undefined) return ofOperator.run(work, options);
    return ofProject(project, () => ofUsers.run(work, options), options);
  };
}
