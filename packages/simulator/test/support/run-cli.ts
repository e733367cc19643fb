import { systemClock } from '@quarry/runtime';
import { simulateCli } from '../../src/main.ts';
import type { Simulate } from '../../src/simulation.ts';
import { simulate } from '../../src/world/simulate.ts';

interface Output {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

/** Runs `npm run simulate` in this process. */
export async function cli(
  args: readonly string[],
  run: Simulate = simulate,
  stop = new AbortController(),
): Promise<Output> {
  const output = { out: '', err: '' };
  const code = await simulateCli(args, {
    out: { write: (text) => (output.out += text) },
    err: { write: (text) => (output.err += text) },
    clock: systemClock,
    signal: stop.signal,
    simulate: run,
  });
  return { code, ...output };
}
