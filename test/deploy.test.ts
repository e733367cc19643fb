// Checks the files that operators copy: the daemon must accept the example configurations, and the systemd units must
// match what the benchmarks measure.
import { readdirSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { expect, test } from 'vitest';
import { loadConfig } from '../packages/daemon/src/load-config.ts';

const deploy = resolve(import.meta.dirname, '../deploy');
const examples = [
  'quarry.toml',
  'seeder.toml',
  ...readdirSync(join(deploy, 'examples')).map((name) => join('examples', name)),
];

test.each(examples)('%s is a valid daemon configuration', (name) => {
  const config = loadConfig({ file: join(deploy, name), flags: {} });
  expect(config.network.clusterKeyFile).toMatch(/cluster[.]key$/);
});

test.each(examples.filter((name) => name.startsWith('examples/seeder')))(
  '%s polls the origin instead of reading every image at startup, and uses renewable credentials',
  (name) => {
    const { watch, origin } = loadConfig({ file: join(deploy, name), flags: {} });
    expect(watch.everyMs).toBeGreaterThan(0);
    expect(origin.credentialsFile).not.toBe('');
  },
);

test("the documentation and the compute host's systemd units state the same memory requirement", () => {
  const read = (path: string): string => readFileSync(join(deploy, '..', path), 'utf8');
  const [memory = 'README.md states no memory requirement'] = /\d+ MiB of memory/.exec(read('README.md')) ?? [];
  const units = ['node', 'writer', 'fuse'].map((name) => `deploy/systemd/quarry-${name}.service`);
  for (const path of ['docs/sizing.md', 'benchmarks/README.md', ...units]) expect(read(path), path).toContain(memory);
});

test('there is an example configuration for every role', () => {
  expect(examples.length).toBeGreaterThanOrEqual(6);
});

test('the container services have the same limits and timeouts as the packaged services', () => {
  const limitsIn = (path: string): readonly string[] =>
    readFileSync(join(deploy, path), 'utf8')
      .split('\n')
      .filter((line) => /^(Memory|Timeout|Watchdog|Limit|Restart|Slice|OOM|FileDescriptor|Type|StartLimit)/.test(line))
      .toSorted();
  const services = readdirSync(join(deploy, 'systemd')).filter((each) => each.endsWith('.service'));
  // The compaction timer for Glance's files is shipped only in the package.
  for (const name of services.filter((each) => each !== 'quarry-compact.service'))
    expect(limitsIn(join('container/host', name)), name).toEqual(limitsIn(join('systemd', name)));
});

test('no socket used by root or Nova is in a directory that the daemon owns, where it could plant a symbolic link', () => {
  const files = readdirSync(join(deploy, 'systemd'));
  const text = files.map((name) => readFileSync(join(deploy, 'systemd', name), 'utf8')).join('\n');
  const valuesOf = (pattern: RegExp): string[] => [...text.matchAll(pattern)].map(([, value = '']) => value);
  const ofDaemon = [
    ...valuesOf(/^[dD] (\S+) \S+ quarry /gm),
    ...valuesOf(/^StateDirectory=(\S+)/gm).map((name) => `/var/lib/${name}`),
    ...valuesOf(/^RuntimeDirectory=(\S+)/gm).map((name) => `/run/${name}`),
  ];
  const sockets = valuesOf(/^Listen\w+=(\/\S+)/gm);
  expect(ofDaemon).toContain('/run/quarry');
  expect(sockets).toHaveLength(1);
  const defaults = loadConfig({ file: join(deploy, 'quarry.toml'), flags: {} });
  expect(defaults).toMatchObject({ nova: { writer: sockets[0] } });
  expect(sockets.filter((socket) => ofDaemon.some((directory) => socket.startsWith(`${directory}/`)))).toEqual([]);
});

test('every service has a memory limit, and runs at lower priority than instances unless they depend on it', () => {
  const unit = (name: string): string => readFileSync(join(deploy, 'systemd', name), 'utf8');
  const services = readdirSync(join(deploy, 'systemd')).filter((name) => name.endsWith('.service'));
  expect(services.length).toBeGreaterThan(0);
  for (const name of services) {
    const [, slice = ''] = /^Slice=(.+)$/m.exec(unit(name)) ?? [];
    expect(unit(name), name).toMatch(/^MemoryMax=\S+$/m);
    if (/fuse|standby/.test(name)) continue; // instances and Nova block on these services
    // A slice without a dash in its name is a sibling of machine.slice, where instances have a weight of 100.
    expect(slice, name).not.toContain('-');
    for (const weight of ['CPUWeight', 'IOWeight'])
      expect(Number(new RegExp(`^${weight}=(\\d+)$`, 'm').exec(unit(slice))?.[1]), weight).toBeLessThan(100);
  }
});
