// Measures how close the scheduler comes to T*, the lower bound on completion time. T* covers only the links, so the
// simulations run without CPU limits, and at their real size.
import { expandScenario, loadScenario } from '@quarry/scenario';
import type { ExpandOptions } from '@quarry/scenario';
import { simulate } from '@quarry/simulator';
import type { Bench } from './bench.ts';

interface Row {
  readonly scenario: string;
  readonly name: string;
  readonly options: Omit<ExpandOptions, 'seed'>;
}

const row = (scenario: string, options: Row['options'] = {}): Row => {
  const link = options.link === undefined ? '' : ` at ${(options.link * 8) / 1e6} Mbit/s`;
  return { scenario, name: `${scenario}${options.hosts ? ` on ${options.hosts} hosts` : ''}${link}`, options };
};
const fast = { link: 10e9 / 8 };
const rows = [
  ...[20, 100, 300, 1000].flatMap((hosts) => [row('same-image', { hosts }), row('same-image', { hosts, ...fast })]),
  ...['fast-origin', 'distinct-snapshots', 'shelved', 'killed', 'unread-image'].flatMap((scenario) => [
    row(scenario),
    row(scenario, fast),
  ]),
  ...['warm-base', 'shelved-dead-hosts', 'staggered', 'mixed-speed', 'rack-aware'].map((scenario) => row(scenario)),
  ...['small-image', 'origin-down', 'malicious-peers', 'mass-unshelve'].map((scenario) => row(scenario)),
  // The same parameters that `npm run storm` uses with real daemons.
  row('same-image', { hosts: 20, link: 20e6 / 8, scale: 1 / 32 }),
];

export const storms: Bench = {
  about:
    'simulated scenarios compared with their lower bound (about 30 minutes; select some with --only same-image,killed)',
  async run({ only, notify, signal }) {
    const chosen = rows.filter(({ scenario }) => only.length === 0 || only.includes(scenario));
    if (chosen.length === 0) throw new Error(`no benchmarked scenario is named ${only.join(', ')}`);
    const lines = [
      '| scenario | hosts | lower bound T* (s) | makespan / T* | read amplification | finished |',
      '|---|---|---|---|---|---|',
    ];
    const results: object[] = [];
    const ratios: Record<string, number> = {};
    let isGood = true;
    for (const { scenario, name, options } of chosen) {
      const { hostCosts: _, ...storm } = expandScenario(loadScenario(scenario), { seed: 1, ...options });
      const { report } = await simulate(storm, { signal });
      const { hosts, boundSeconds, ratio, originAmplification, finished, expectedToFinish } = report;
      const stats = [hosts, boundSeconds.toFixed(2), ratio.toFixed(3), originAmplification.toFixed(4)];
      lines.push(`| ${[name, ...stats, `${finished} of ${expectedToFinish}`].join(' | ')} |`);
      notify(lines.at(-1) ?? '');
      results.push({ name, ...report });
      ratios[`${name}: makespan / T*`] = ratio;
      isGood &&= report.invariantsBroken === 0 && finished >= expectedToFinish;
    }
    return { text: lines.join('\n'), stats: { results, ratios, notRun: [] }, isGood };
  },
};
