// Measures how close simulated scenarios come to T*, the lower bound on completion time. Each row is one run of `npm
// run simulate -- --scenario ...`.
import { fileURLToPath } from 'node:url';
import { nodeCommand, runToEnd } from '@quarry/storm';
import type { Bench, BenchOptions } from './bench.ts';

/** Fields of the simulator's `--json` output. */
interface Simulated {
  readonly hosts: number;
  readonly finished: number;
  readonly expectedToFinish: number;
  readonly boundSeconds: number;
  readonly ratio: number;
  readonly originAmplification: number;
  readonly invariantsBroken: number;
  readonly realSeconds: number;
}

const fast = ['--link', '10Gbit/s'];
const row = (scenario: string, ...args: readonly string[]): readonly string[] => ['--scenario', scenario, ...args];
const rows = [
  ...['20', '100', '300', '1000'].flatMap((hosts) => [
    row('same-image', '--hosts', hosts),
    row('same-image', '--hosts', hosts, ...fast),
  ]),
  ...['fast-origin', 'distinct-snapshots', 'shelved', 'killed', 'unread-image'].flatMap((scenario) => [
    row(scenario),
    row(scenario, ...fast),
  ]),
  ...['warm-base', 'shelved-dead-hosts', 'staggered', 'mixed-speed', 'rack-aware'].map((scenario) => row(scenario)),
  ...['small-image', 'origin-down', 'malicious-peers', 'mass-unshelve'].map((scenario) => row(scenario)),
  // The same parameters that `npm run storm` uses with real daemons.
  row('same-image', '--hosts', '20', '--link', '20Mbit/s', '--scale', '1/32'),
];

export const storms: Bench = {
  about:
    'simulated scenarios compared with their lower bound (about 30 minutes; select some with --only same-image,killed)',
  async run(options) {
    const chosen = rows.filter(([, scenario = '']) => options.only.length === 0 || options.only.includes(scenario));
    if (chosen.length === 0) throw new Error(`no benchmarked scenario is named ${options.only.join(', ')}`);
    const lines = [
      '| scenario | hosts | lower bound T* (s) | makespan / T* | read amplification | finished | wall time (s) |',
      '|---|---|---|---|---|---|---|',
    ];
    const results: object[] = [];
    const ratios: Record<string, number> = {};
    let isGood = true;
    for (const args of chosen) {
      const name = args.slice(1).join(' ');
      const found = await simulate(args, options);
      const { hosts, boundSeconds, ratio, originAmplification, finished, expectedToFinish, realSeconds } = found;
      const stats = [hosts, boundSeconds.toFixed(2), ratio.toFixed(3), originAmplification.toFixed(4)];
      lines.push(`| ${[name, ...stats, `${finished} of ${expectedToFinish}`, realSeconds.toFixed(0)].join(' | ')} |`);
      options.notify(lines.at(-1) ?? '');
      results.push({ name, ...found });
      ratios[`${name}: makespan / T*`] = ratio;
      isGood &&= found.invariantsBroken === 0 && finished >= expectedToFinish;
    }
    return { text: lines.join('\n'), stats: { results, ratios, notRun: [] }, isGood };
  },
};

async function simulate(args: readonly string[], { signal }: BenchOptions): Promise<Simulated> {
  const main = fileURLToPath(new URL('../packages/simulator/src/main.ts', import.meta.url));
  const { stdout } = await runToEnd(nodeCommand(main, ...args, '--json'), { signal, okExitCodes: [0, 1] });
  return JSON.parse(stdout) as Simulated;
}
