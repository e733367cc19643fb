// The benchmarks that `npm run results` runs. Each part is a command that supports --json FILE, and that users can also
// run directly.

export interface Part {
  /** The name of an npm script. */
  readonly script: string;
  readonly args: string;
}

const storm = (args: string): Part => ({ script: 'storm', args: `--scenario ${args}` });
/** For a fair comparison, both tools write the image to one file on each host and sync it. */
const againstAria2 = (args: string): Part => storm(`same-image ${args} --until disk --against aria2`);
const simulation = (args: string): Part => ({ script: 'simulate', args: `--scenario ${args}` });
const validated = (name: string): string => `benchmarks/results/validation/${name}.toml`;
const validation = (name: string): Part => storm(`${validated(name)} --link file --scale 1 --until disk`);

/** The parts run in this order. */
export const parts = {
  'reference-cloud': { script: 'screenshots', args: '' },
  month: { script: 'storm', args: 'month --seed 3' },
  shelve: { script: 'test:cloud', args: '--shelve-timings' },
  unshelve: { script: 'test:cloud', args: '--timings' },
  clone: { script: 'test:cloud', args: '--replica-timings' },
  'fast-store': { script: 'test:cloud', args: '--download-timings' },
  'busy-glance': { script: 'test:cloud', args: 'busy-day' },
  boot: { script: 'test:cloud', args: '--boot-timings=cold' },
  debian: { script: 'bench', args: 'debian' },
  'network-bound': againstAria2('--hosts 4 --link 125Mbit/s --scale 1/4'),
  'four-hosts': againstAria2('--hosts 4 --link 1Gbit/s --scale 1 --runs 5'),
  'fast-links': againstAria2('--hosts 4 --link 25Gbit/s --scale 1 --runs 5'),
  'twenty-hosts': againstAria2('--hosts 20 --link 100Mbit/s --scale 1/8'),
  distinct: storm('distinct-snapshots --hosts 4 --link 1Gbit/s --scale 1/2 --until disk --against direct'),
  'busy-host': storm('one-host --until disk --link 1Gbit/s'),
  'idle-host': { script: 'bench', args: 'memory' },
  joins: { script: 'bench', args: 'joins' },
  tracker: { script: 'bench', args: 'tracker --size 2GiB' },
  'simulated-image': simulation('same-image --hosts 1000 --exact'),
  'simulated-snapshots': simulation('distinct-snapshots --hosts 300 --exact'),
  'simulated-racks': simulation('rack-aware --hosts 400 --exact'),
  'simulated-malicious': simulation('malicious-peers --hosts 100 --exact'),
  'simulated-seeder-dies': simulation('seeder-dies --hosts 100 --exact'),
  weigher: validation('weigher'),
  'simulated-weigher': simulation(validated('weigher')),
  'no-weigher': validation('no-weigher'),
  'simulated-no-weigher': simulation(validated('no-weigher')),
  'dead-hosts': validation('dead-hosts'),
  'simulated-dead-hosts': simulation(validated('dead-hosts')),
  'no-replicas': validation('no-replicas'),
  'simulated-no-replicas': simulation(validated('no-replicas')),
  uncached: storm(`${validated('uncached')} --link file --scale 1 --until disk --against direct`),
  'simulated-uncached': simulation(validated('uncached')),
} as const satisfies Readonly<Record<string, Part>>;

export type PartName = keyof typeof parts;
export const partNames = Object.keys(parts) as readonly PartName[];

export function commandOf(name: PartName): string {
  const { script, args } = parts[name];
  return args === '' ? `npm run ${script}` : `npm run ${script} -- ${args}`;
}
