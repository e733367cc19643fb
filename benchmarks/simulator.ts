// Times `npm run simulate` for a large cluster, and compares its wall time with the simulated time.
import { join } from 'node:path';
import { nodeCommand } from '@quarry/rig';
import { alignColumns, median, rounded, type Bench } from './bench.ts';
import { runTimed } from './run-timed.ts';

const MAIN = join(import.meta.dirname, '../packages/simulator/src/main.ts');
const parts = ['same-image', 'distinct-snapshots'];

export const simulator: Bench = {
  about: 'the run time of "npm run simulate -- --exact", compared with the time that it simulates',
  parts,
  runs: 1,
  async run({ count: hosts = 1000, runs, only, signal }) {
    const results = [];
    for (const scenario of parts.filter((part) => only.length === 0 || only.includes(part))) {
      const command = nodeCommand(
        MAIN,
        '--scenario',
        scenario,
        '--hosts',
        String(hosts),
        '--exact',
        '--details',
        '--json',
      );
      const samples = [];
      for (let run = 0; run < runs; run += 1) samples.push(await runTimed('"$@"', command, { signal }));
      const { makespanSeconds } = JSON.parse(samples[0]?.output ?? '') as { readonly makespanSeconds: number };
      const seconds = median(samples.map((sample) => sample.seconds));
      const cpuSeconds = rounded(median(samples.map((sample) => sample.cpuSeconds)));
      results.push({ scenario, seconds, cpuSeconds, simulatedSeconds: makespanSeconds });
    }
    const rows = results.map(({ scenario, seconds, cpuSeconds, simulatedSeconds }) => [
      scenario,
      ...[seconds, cpuSeconds, simulatedSeconds, seconds / simulatedSeconds].map((value) => value.toFixed(2)),
    ]);
    const header = [`${hosts} hosts`, 's', 'CPU s', 'simulated s', 's per simulated s'];
    return { text: alignColumns([header, ...rows]).join('\n'), stats: { hosts, results } };
  },
};
