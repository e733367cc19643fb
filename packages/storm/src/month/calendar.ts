import { readFile, rename, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { systemClock } from '@quarry/runtime';
import { nodeCommand, runToEnd } from '../toolkit/processes.ts';
import type { CalendarStep } from './shifted-machine.ts';

export const HOUR_MS = 3_600_000;
export const DAY_MS: number = 24 * HOUR_MS;

/**
 * How far each step moves the monotonic clocks. Two steps outlast the longest regular waits of a daemon, which take ten
 * minutes. A single step must not, or each host would count as absent.
 */
const UPTIME_STEP_MS = 330_000;

/** Runs in another process, because Node.js warns that this function is experimental. */
const STRIP_TYPES = `require('node:module').stripTypeScriptTypes(require('node:fs').readFileSync(0, 'utf8'))`;

/** The time of all machines of a month. */
export interface Calendar {
  wallMs(): number;
  /** Moves the date on all machines. Call it while they are at rest: running work would exceed its time limits. */
  advance(ms: number): Promise<void>;
  /** Flags of Node.js, and the environment, for a process on the machine with this name. */
  forMachine(name: string): { readonly flags: readonly string[]; readonly env: Readonly<Record<string, string>> };
}

/** The calendar begins a day ahead, so that no time of the calendar can be mistaken for a real one. */
export async function createCalendar(directory: string): Promise<Calendar> {
  const file = join(directory, 'calendar.json');
  const preload = join(directory, 'shifted-machine.mjs');
  // Each thread of each daemon loads it, and would otherwise load a compiler first.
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
    forMachine: (name) => ({ flags: [`--import=${preload}`], env: { MONTH_CALENDAR: file, MONTH_HOSTNAME: name } }),
  };
}
