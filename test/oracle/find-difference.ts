import { messageOf } from '@quarry/runtime';
import type { Step } from './model.ts';
import { runStep, type Tally } from './run-step.ts';
import { World, type Site } from './world.ts';

export const newTally = (): Tally => {
  const placed = { prepared: 0, thin: 0, needed: 0, whole: 0, lazy: 0, borrowed: {} };
  const operated = { operations: 0, whileLazy: 0, outages: {} };
  return { steps: 0, faults: 0, repeated: 0, unshelves: 0, ...placed, links: 0, refused: 0, damaged: 0, ...operated };
};

/** Returns the first difference from the model and the steps that led to it, or undefined if there is none. */
export async function findDifference(site: Site, steps: readonly Step[], tally: Tally): Promise<string | undefined> {
  const world = new World(site);
  const executed: string[] = [];
  try {
    for (const step of steps) {
      executed.push(`  ${executed.length + 1}. ${JSON.stringify(step).replaceAll('"', '')}`);
      await runStep(world, step, tally);
    }
    tally.links += await world.check({ isChecked: async () => false });
    return undefined;
  } catch (error) {
    return [`step ${executed.length}: ${messageOf(error)}`, ...executed].join('\n');
  } finally {
    await world.clear();
  }
}
