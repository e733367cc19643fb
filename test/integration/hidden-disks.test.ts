// Malicious code in the node, the seeder or the standby must not be able to read an instance's disk, but the guard against stale
// disks must still be able to see that the disk exists.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createCluster, daemonScript, until } from '@quarry/rig';
import { expect, onTestFinished, test } from 'vitest';
import { createNovaHost, instance, baseImage, type NovaHost } from '../../packages/nova/test/support/nova-host.ts';
import { describeIf, hasLandlock } from '../setup/describe-with.ts';

const intruder = new URL('support/intruder.ts', import.meta.url).href;

async function createSite() {
  const cluster = await createCluster();
  onTestFinished(() => cluster.stop());
  return { cluster, host: await createNovaHost(cluster.root), other: await mkdtemp(join(cluster.root, 'other-')) };
}

async function start(host: NovaHost, args: readonly string[], variables: object, prefix: readonly string[] = []) {
  const flags = ['--hide-disks', '--unshelve-instances', host.nova.instancesPath];
  const [program = '', ...rest] = [...prefix, process.execPath, '--import', intruder, daemonScript, ...args, ...flags];
  const child = spawn(program, rest, { env: { ...process.env, ...variables } });
  const closed = once(child, 'close');
  onTestFinished(async () => {
    child.kill('SIGKILL');
    await closed;
  });
  let output = '';
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (part) => (output += String(part)));
  const waitFor = async (pattern: RegExp): Promise<string | undefined> => {
    await until(() => pattern.test(output) || child.exitCode !== null);
    expect(output).toMatch(pattern);
    return pattern.exec(output)?.[1];
  };
  await waitFor(/instance disks are hidden from this process/);
  return { child, closed, waitFor };
}

const missing = [...(hasLandlock(2) ? [] : ['Landlock']), ...(process.getuid?.() === 0 ? [] : ['root'])];

describeIf(missing, '--hide-disks', () => {
  test.for(['node', 'seed', 'standby'])(
    'lets "quarry %s" read base files, but not an instance disk through any path',
    async (command) => {
      const { cluster, host, other } = await createSite();
      const { instancesPath } = host.nova;
      const alias = await mkdtemp(join(cluster.root, 'alias-'));
      const prefix = ['unshare', '--mount', 'sh', '-c', `mount --bind ${instancesPath} ${alias} && exec "$@"`, 'sh'];
      const paths = [
        host.base(baseImage),
        host.disk,
        join(alias, instance, 'disk'),
        `/proc/${process.pid}/root${host.disk}`,
      ];
      const ofDaemon = ['--json', '--cluster-key-file', cluster.keyFile, '--listen', '/ip4/127.0.0.1/tcp/0'];
      const args = command === 'standby' ? [command] : [command, ...ofDaemon, '--data', join(instancesPath, 'cache')];
      const variables = { QUARRY_STANDBY_DIRECTORY: other, QUARRY_TEST_PATHS: paths.join(':') };
      const { child, waitFor } = await start(host, args, variables, prefix);
      if (command !== 'standby') await waitFor(/"event":\s*"ready"/);
      await host.spawn();
      await Promise.all([writeFile(host.disk, 'private'), writeFile(host.base(baseImage), 'public')]);
      child.kill('SIGUSR2');
      expect(await waitFor(/intruder: (.*)\n/)).toBe('reads sees sees nothing');
    },
  );

  test('exits the standby when _base is created, because only a restarted process can read the new directory', async () => {
    const { host, other } = await createSite();
    await rm(host.nova.baseDirectory, { recursive: true });
    const { closed } = await start(host, ['standby'], { QUARRY_STANDBY_DIRECTORY: other });
    await mkdir(host.nova.baseDirectory);
    expect(await closed).toEqual([0, null]);
  });
});

test.for([
  ['systemd/quarry-node.service', /^ExecStart=.* --hide-disks.*^SystemCallFilter=.* landlock_restrict_self/ms],
  ['systemd/quarry-seeder.service', /^ExecStart=.* --hide-disks.*^SystemCallFilter=.* landlock_restrict_self/ms],
  ['systemd/quarry-compact.service', /^InaccessiblePaths=-\/var\/lib\/nova\/instances$/m],
  ['systemd/quarry-standby.service', /^ExecStart=.* --hide-disks.*^SystemCallFilter=.* landlock_restrict_self/ms],
  ['container/host/quarry', /serve node .*--hide-disks.*serve standby --hide-disks.*serve seed '--hide-disks/s],
  ['helm/quarry.yaml', /\[node, .*--hide-disks.*\[standby, --hide-disks/s],
] as const)('deploy/%s hides instance disks', async ([name, pattern]) => {
  expect(await readFile(new URL(`../../deploy/${name}`, import.meta.url), 'utf8')).toMatch(pattern);
});
