import { runToEnd } from '@quarry/rig';
import type { Sample } from './bench.ts';

/**
 * Runs a shell command with arguments, and uses Bash's `time` to measure its wall time and the CPU time of all its
 * child processes.
 */
export async function runTimed(
  work: string,
  args: readonly string[],
  { signal }: { readonly signal: AbortSignal },
): Promise<Sample & { readonly output: string }> {
  const script = `TIMEFORMAT='%R %U %S'; time { ${work}; }`;
  const { stdout, stderr } = await runToEnd(['bash', '-c', script, 'bash', ...args], { signal });
  const [seconds, user, system] = (stderr.trim().split('\n').at(-1) ?? '').split(/\s+/).map(Number);
  if (seconds === undefined || user === undefined || system === undefined) throw new Error(`${work}: ${stderr}`);
  return { seconds, cpuSeconds: user + system, output: stdout };
}
