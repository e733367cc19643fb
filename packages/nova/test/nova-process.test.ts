// Uses a fake /proc, because a real process named nova-compute would interfere with tests that run in parallel. The
// test cloud covers the real process.
import { execFileSync } from 'node:child_process';
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { findNovaProcesses } from '../src/nova-process.ts';
import { readFilesOfProcess } from '../src/nova-settings.ts';
import { parseNovaSettings } from '../src/oslo-config.ts';
import { findConfigProblems, findHashProblems, parseNovaConfig } from '../src/writer/nova-config.ts';

const ALL_USERS = '         0          0 4294967295';

let root: string;
beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), 'quarry-nova-process-'));
});
afterEach(() => rm(root, { recursive: true }));

async function write(file: string, text: string): Promise<void> {
  const path = join(root, 'proc', file);
  await mkdir(dirname(path), { recursive: true });
  await writeFile(path, text);
}
const start = (line: string): Promise<void> => write('7/cmdline', `${line.replaceAll(' ', '\0')}\0`);

test.for([
  ['/usr/bin/python3 /usr/bin/nova-compute --config-file=/etc/nova/nova.conf', 1],
  ['/var/lib/openstack/bin/python3.12 -s /var/lib/openstack/bin/nova-compute', 1],
  ['nova-compute', 1],
  ['/usr/bin/python3 /usr/bin/privsep-helper --config-file /etc/nova/nova-compute', 0],
  ['journalctl -u nova-compute', 0],
  ['', 0],
] as const)('treats the command line %j as %i nova-compute process(es)', async ([line, count]) => {
  await start(line);
  expect(await findNovaProcesses(root)).toHaveLength(count);
});

test.for([
  [0, '000001ffffffffff', ALL_USERS, 1],
  [0, '00000000a80425fb', ALL_USERS, 1],
  [0, '0000000000000000', ALL_USERS, 0],
  [42436, '0000000000000000', ALL_USERS, 0],
  [42436, '0000000000000002', ALL_USERS, 1],
  [1000, '000001ffffffffff', '0 1000 1', 0],
] as const)(
  'checks whether Nova ignores file modes: UID %i, capabilities %s and uid_map %j give %i problem(s)',
  async ([uid, capabilities, users, count]) => {
    await start('nova-compute');
    await write('7/uid_map', `${users}\n`);
    await write('7/status', `Name:\tnova-compute\nUid:\t${uid}\t${uid}\t${uid}\t${uid}\nCapEff:\t${capabilities}\n`);
    const configs = (await findNovaProcesses(root)).map((process) => ({
      ...parseNovaConfig([]),
      unreadable: [],
      process,
    }));
    expect(configs.flatMap(findConfigProblems)).toHaveLength(count);
  },
);

test.for([
  ['', '', 'directory'],
  ['--config-file /a.conf --config-file=b.conf', '', 'b'],
  ['--config-file=b.conf --config-file /a.conf', '', 'a'],
  ['--config-dir /empty', '', 'file'],
  ['--config-file /a.conf --config-dir=/etc/nova/nova.conf.d', '', 'directory'],
  ['--config-dir /empty', 'HOME=/home\0', 'home'],
  ['--config-file /a.conf', 'HOME=/\0OS_GLANCE__API_SERVERS=environment\0', 'environment'],
] as const)(
  'follows oslo.config precedence: with options %j and environment %j, the value comes from "%s"',
  async ([options, variables, value]) => {
    await start(`nova-compute ${options}`);
    await write('7/environ', variables);
    await write('7/root/empty/README', '');
    const files = {
      file: 'root/etc/nova/nova.conf',
      directory: 'root/etc/nova/nova.conf.d/x.conf',
      home: 'root/home/.nova/nova.conf',
      hidden: 'root/empty/.hidden.conf',
      a: 'root/a.conf',
      b: 'cwd/b.conf',
    };
    for (const [name, path] of Object.entries(files)) await write(`7/${path}`, `[glance]\napi_servers = ${name}`);
    const [found] = await Promise.all((await findNovaProcesses(root)).map(readFilesOfProcess));
    expect(found?.unreadable).toEqual([]);
    expect(parseNovaSettings(found?.texts ?? []).text('glance.api_servers')).toBe(value);
  },
);

test('reports a configuration file that is a pipe as unreadable instead of reading it', async () => {
  await start('nova-compute --config-file /pipe');
  await write('7/environ', '');
  await write('7/root/README', '');
  execFileSync('mkfifo', [join(root, 'proc/7/root/pipe')]);
  const [found] = await Promise.all((await findNovaProcesses(root)).map(readFilesOfProcess));
  expect(found?.unreadable).toEqual([expect.stringContaining('a regular file is required')]);
});

test('reports FIPS mode as a problem because Nova cannot use MD5', async () => {
  expect(await findHashProblems(root)).toEqual([]);
  await write('sys/crypto/fips_enabled', '0\n');
  expect(await findHashProblems(root)).toEqual([]);
  await write('sys/crypto/fips_enabled', '1\n');
  expect(await findHashProblems(root)).toMatchObject([{ message: expect.stringContaining('MD5') }]);
});
