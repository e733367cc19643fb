/**
 * Node.js loads this module before each program of a month (`--import`). It gives the program the host name and the time
 * of its machine, so the product needs no option for tests. It imports only modules of Node.js.
 */
import { readFileSync, statSync, watch } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import os from 'node:os';
import { dirname } from 'node:path';

export interface CalendarStep {
  /** Real Unix time from which it applies. */
  readonly sinceMs: number;
  readonly wallAheadMs: number;
  readonly uptimeAheadMs: number;
}

/** Shorter timers end soon by themselves. */
const MIN_SHIFTED_TIMER_MS = 9000;
/** A younger timer may limit a call that runs now, so it waits for the next step. In real time. */
const MIN_TIMER_AGE_MS = 1500;
/** The kernel takes the times of files from a clock that moves only with its ticks. */
const FILE_CLOCK_LAG_MS = 20;

const { MONTH_CALENDAR: file = '', MONTH_HOSTNAME: hostname = '' } = process.env;
const real = { wallMs: Date.now, uptimeMs: performance.now.bind(performance), setTimeout, clearTimeout };
const readSteps = (): readonly CalendarStep[] => JSON.parse(readFileSync(file, 'utf8'));
let steps = readSteps();

os.hostname = () => hostname;
syncBuiltinESMExports();
Date.now = () => real.wallMs() + (steps.at(-1)?.wallAheadMs ?? 0);
performance.now = () => real.uptimeMs() + (steps.at(-1)?.uptimeAheadMs ?? 0);

const timers = new Map<unknown, { readonly setAtMs: number; readonly dueMs: number; readonly ring: () => void }>();

function setShiftedTimeout(callback: (...args: unknown[]) => void, ms = 0, ...args: unknown[]): NodeJS.Timeout {
  if (ms < MIN_SHIFTED_TIMER_MS) return real.setTimeout(callback, ms, ...args);
  const ring = (): void => {
    clearTimeout(timer);
    callback(...args);
  };
  const timer = real.setTimeout(ring, ms);
  timers.set(timer, { setAtMs: real.uptimeMs(), dueMs: performance.now() + ms, ring });
  return timer;
}

globalThis.setTimeout = Object.assign(setShiftedTimeout, real.setTimeout);
globalThis.clearTimeout = (timer) => {
  timers.delete(timer);
  real.clearTimeout(timer);
};

watch(dirname(file), { persistent: false }, () => {
  steps = readSteps();
  for (const { setAtMs, dueMs, ring } of timers.values())
    if (dueMs <= performance.now() && real.uptimeMs() - setAtMs >= MIN_TIMER_AGE_MS) ring();
});

/** The kernel writes real times into files. A time in the real future comes from `utimes`, and is shifted already. */
function shiftFileTime(ms: number): number {
  if (ms > real.wallMs() + 1000) return ms;
  return ms + (steps.findLast(({ sinceMs }) => sinceMs <= ms + FILE_CLOCK_LAG_MS)?.wallAheadMs ?? 0);
}

// The constructor of `fs.Stats` assigns these fields, so one setter covers each way to get them.
for (const field of ['atimeMs', 'mtimeMs', 'ctimeMs', 'birthtimeMs'])
  Object.defineProperty(Object.getPrototypeOf(statSync(file)), field, {
    set(this: object, ms: number) {
      Object.defineProperty(this, field, { value: shiftFileTime(ms), enumerable: true, writable: true });
    },
  });
