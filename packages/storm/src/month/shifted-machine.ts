/**
 * Preloaded (`--import`) into every process of the month test. It overrides the clocks with those of the simulated
 * machine, so Quarry itself needs no test-only options. It imports only Node.js built-in modules.
 */
import { readFileSync, statSync, watch } from 'node:fs';
import { dirname } from 'node:path';

export interface CalendarStep {
  /** The real Unix time at which this step takes effect. */
  readonly sinceMs: number;
  readonly wallAheadMs: number;
  readonly uptimeAheadMs: number;
}

/** Shorter timers are not shifted, because they fire soon enough in real time. */
const MIN_SHIFTED_TIMER_MS = 9000;
/**
 * Minimum real age at which a calendar step may fire a timer early. A newer timer might be the timeout of a call in
 * progress, so it is left for the next step.
 */
const MIN_TIMER_AGE_MS = 1500;
/** The kernel's file timestamps come from a coarse clock that advances only on timer ticks. */
const FILE_CLOCK_LAG_MS = 20;

const { MONTH_CALENDAR: file = '' } = process.env;
const real = { wallMs: Date.now, uptimeMs: performance.now.bind(performance), setTimeout, clearTimeout };
const readSteps = (): readonly CalendarStep[] => JSON.parse(readFileSync(file, 'utf8'));
let steps = readSteps();

Date.now = () => real.wallMs() + (steps.at(-1)?.wallAheadMs ?? 0);
performance.now = () => real.uptimeMs() + (steps.at(-1)?.uptimeAheadMs ?? 0);

const timers = new Map<unknown, { readonly setAtMs: number; readonly dueMs: number; readonly fire: () => void }>();

function setShiftedTimeout(callback: (...args: unknown[]) => void, ms = 0, ...args: unknown[]): NodeJS.Timeout {
  if (ms < MIN_SHIFTED_TIMER_MS) return real.setTimeout(callback, ms, ...args);
  const fire = (): void => {
    clearTimeout(timer);
    callback(...args);
  };
  const timer = real.setTimeout(fire, ms);
  timers.set(timer, { setAtMs: real.uptimeMs(), dueMs: performance.now() + ms, fire });
  return timer;
}

globalThis.setTimeout = Object.assign(setShiftedTimeout, real.setTimeout);
globalThis.clearTimeout = (timer) => {
  timers.delete(timer);
  real.clearTimeout(timer);
};

watch(dirname(file), { persistent: false }, () => {
  steps = readSteps();
  for (const { setAtMs, dueMs, fire } of timers.values())
    if (dueMs <= performance.now() && real.uptimeMs() - setAtMs >= MIN_TIMER_AGE_MS) fire();
});

/**
 * Converts a file timestamp, which the kernel writes in real time, to simulated time. A timestamp in the real future
 * was set with `utimes` and is already shifted.
 */
function shiftFileTime(ms: number): number {
  if (ms > real.wallMs() + 1000) return ms;
  return ms + (steps.findLast(({ sinceMs }) => sinceMs <= ms + FILE_CLOCK_LAG_MS)?.wallAheadMs ?? 0);
}

// The `fs.Stats` constructor assigns these fields, so a setter on the prototype covers every stat API.
for (const field of ['atimeMs', 'mtimeMs', 'ctimeMs', 'birthtimeMs'])
  Object.defineProperty(Object.getPrototypeOf(statSync(file)), field, {
    set(this: object, ms: number) {
      Object.defineProperty(this, field, { value: shiftFileTime(ms), enumerable: true, writable: true });
    },
  });
