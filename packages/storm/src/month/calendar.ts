import { readFile, rename, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { nodeCommand, runToEnd, type ClusterOptions } from '@quarry/rig';
import { systemClock } from '@quarry/runtime';
import type { CalendarStep } from './shifted-machine.ts';

export const HOUR_MS = 3_600_000;
export const DAY_MS: number = 24 * HOUR_MS;

/**
 * How far each calendar step advances the monotonic clocks. Two steps together must exceed ten minutes, so that even a
 * daemon's least frequent periodic task runs. A single step must be shorter than that, because otherwise every host
 * would be considered offline.
 */
const UPTIME_STEP_MS = 330_000;

/**
 * A script that strips the types from standard input. It runs in a child process, because Node.js prints a warning that
 * `stripTypeScriptTypes` is experimental.
 */
const STRIP_TYPES = `require('node:module').stripTypeScriptTypes(require('node:fs').readFileSync(0, 'utf8'))`;

/** The simulated time shared by all machines in the month test. */
export interface Calendar {
  wallMs(): number;
  /**
   * Advances the date on all machines. Call it only while the daemons are idle, because work in progress would time
   * out.
   */
  advance(ms: number): Promise<void>;
  /** The options that put a process on this calendar. */
  readonly program: Required<Pick<ClusterOptions, 'nodeOptions' | 'variables'>>;
}

/** The calendar starts one day in the future, so that a simulated timestamp can never be mistaken for a real one. */
export async function createCalendar(directory: string): Promise<Calendar> {
  const file = join(directory, 'calendar.json');
  const preload = join(directory, 'shifted-machine.mjs');
  // Strip the types up front. Every thread of every daemon preloads this module, and would otherwise have to load the
  // compiler first.
  const source = await readFile(join(import.meta.dirname, 'shifted-machine.ts'), 'utf8');
  await writeFile(preload, (await runToEnd(nodeCommand('--print', STRIP_TYPES), { input: source })).stdout);
  const steps: CalendarStep[] = [];
  let current: CalendarStep = { sinceMs: 0, wallAheadMs: DAY_MS, uptimeAheadMs: 0 };
  const publish = async (): Promise<void> => {
    steps.push(current);
    await writeFile(`${file}.new`, JSON.stringify(steps));
    await rename(`${file}.new`, file);
  };
  await publish();
  return {
    wallMs: () => systemClock.wallMs() + current.wallAheadMs,
    async advance(ms) {
      current = {
        sinceMs: systemClock.wallMs(),
        wallAheadMs: current.wallAheadMs + ms,
        uptimeAheadMs: current.uptimeAheadMs + UPTIME_STEP_MS,
      };
      await publish();
    },
    program: { nodeOptions: [`--import=${preload}`], variables: { MONTH_CALENDAR: file } },
  };
}
