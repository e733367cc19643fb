// Inserts operator actions between the user steps. These actions use a separate random generator and do not change the
// model.
import type { Prng } from '../corpus/prng.ts';
import { itemOf, OPERATIONS } from './model.ts';
import type { Outage, Step } from './model.ts';

/** One in N steps of each kind is followed by an operator action. `create` produces most of the new lazy files. */
const ONE_IN: Partial<Record<Step['do'], number>> = {
  create: 2,
  migrate: 3,
  resize: 3,
  unshelve: 6,
  rebuild: 6,
  shelve: 12,
};

/** Inserts operator actions. The step before each action is throttled, so that the action finds incomplete files. */
export function addOperations(steps: readonly Step[], prng: Prng): Step[] {
  const result: Step[] = [];
  let due: Step | undefined;
  for (const [index, step] of steps.entries()) {
    const oneIn = ONE_IN[step.do];
    if (oneIn !== undefined && prng.below(oneIn) === 0) {
      const operation = itemOf(OPERATIONS, prng.below(OPERATIONS.length));
      const anyHost = prng.below(2) === 0 ? 0 : 1;
      due = { do: 'operate', operation, host: 'host' in step ? step.host : anyHost };
      result.push({ do: 'throttle' });
    }
    result.push(due ? { ...step, staysLazy: true } : step);
    if (!due || steps[index + 1]?.do === 'delete') continue;
    result.push(due);
    due = undefined;
  }
  return result;
}

/**
 * Assigns each outage to one Nova action, which then starts during that outage. Only actions without an injected fault
 * are used, so some outages may remain unassigned.
 */
export function addOutages(steps: readonly Step[], outages: readonly Outage[], prng: Prng): Step[] {
  const result = [...steps];
  const actions = [...steps.entries()].filter(
    ([, step]) => !step.fault && (step.do in ONE_IN || step.do === 'snapshot'),
  );
  for (const outage of outages.slice(0, actions.length)) {
    const [index, step] = itemOf(actions.splice(prng.below(actions.length), 1), 0);
    result[index] = { ...step, outage };
  }
  return result;
}
