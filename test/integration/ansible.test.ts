import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { createCluster, daemonScript, nodeCommand, startDaemon } from '@quarry/rig';
import { expect, onTestFinished, test } from 'vitest';
import { listHosts } from '../../packages/daemon/src/features/hosts/api.ts';
import { showJoinToken } from '../../packages/daemon/src/control/control-api.ts';
import { describeWith } from '../setup/describe-with.ts';

const playbook = resolve(import.meta.dirname, '../../deploy/ansible/site.yml');
const env = {
  ...process.env,
  ANSIBLE_CONFIG: join(import.meta.dirname, 'support/ansible.cfg'),
  ANSIBLE_STDOUT_CALLBACK: 'default',
};

/** Creates a local host whose `quarry` command uses the given data directory, and returns its inventory line. */
async function addHost(name: string, dataDirectory: string): Promise<string> {
  const bin = `${dataDirectory}-bin`;
  const quarry = nodeCommand(daemonScript)
    .map((arg) => `'${arg}'`)
    .join(' ');
  const scripts = {
    quarry: `command=$1\nshift\nexec ${quarry} "$command" --data '${dataDirectory}' "$@"`,
    python: `PATH='${bin}':$PATH exec /usr/bin/python3 "$@"`,
  };
  await mkdir(bin);
  for (const [file, text] of Object.entries(scripts))
    await writeFile(join(bin, file), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
  return `${name} ansible_connection=local ansible_python_interpreter=${bin}/python`;
}

describeWith(['ansible-core'], 'the Ansible role', () => {
  test('reports its tasks in check mode without changing the host', async () => {
    const directory = await mkdtemp(join(tmpdir(), 'quarry-ansible-'));
    const [inventory, deb] = [join(directory, 'inventory'), join(directory, 'quarry.deb')];
    const wasThere = existsSync('/etc/quarry');
    try {
      const here = 'here ansible_connection=local ansible_python_interpreter=/usr/bin/python3';
      await writeFile(inventory, `[quarry_nodes]\n${here}\n`);
      await writeFile(deb, 'a package');
      const variables = {
        quarry_deb: deb,
        quarry_join_token: 'a token',
        quarry_start: false,
        ansible_become: false,
      };
      const { stdout } = await promisify(execFile)(
        '/usr/bin/ansible-playbook',
        ['--check', '-i', inventory, '-e', JSON.stringify(variables), playbook],
        { env },
      );
      expect(stdout).toMatch(/failed=0/);
      expect(stdout).toContain('Write the settings');
      expect(existsSync('/etc/quarry')).toBe(wasThere);
    } finally {
      await rm(directory, { recursive: true, force: true });
    }
  });

  test('joins without an operator-supplied token, and approves its own node but not another with the same name', async () => {
    const cluster = await createCluster();
    onTestFinished(() => cluster.stop());
    const path = (name: string): string => join(cluster.root, name);
    await writeFile(path('image'), 'an image');
    const seeder = await cluster.startSeeder([path('image')]);
    const { token } = await seeder.client.call(showJoinToken, {});
    for (const name of ['quarry', 'outsider'])
      await writeFile(path(`${name}.toml`), '[network]\nlisten = ["/ip4/127.0.0.1/tcp/0"]\n');
    const flags = ['--config', path('outsider.toml'), '--data', path('outsider')];
    expect(await cluster.run('join', token, '--no-start', ...flags)).toMatchObject({ code: 0 });
    const inventory = [
      await addHost('node', path('node')),
      '[quarry_seeders]',
      await addHost('seeder', seeder.directory),
    ];
    await writeFile(path('inventory'), inventory.join('\n'));
    const play = async (file: string, variables: readonly object[]): Promise<string> => {
      const tasks = variables.map((vars) => ({
        include_role: { name: join(dirname(playbook), 'roles/quarry'), tasks_from: file },
        vars,
      }));
      // End the play early, or the role's handler would restart a service on the machine that runs the tests.
      const end = { meta: 'end_play' };
      await writeFile(
        path('play.yml'),
        JSON.stringify([{ hosts: 'node', gather_facts: false, tasks: [...tasks, end] }]),
      );
      const args = ['-i', path('inventory'), '-e', `quarry_config_directory=${cluster.root}`, path('play.yml')];
      return (await promisify(execFile)('/usr/bin/ansible-playbook', args, { env })).stdout;
    };

    const joining = await play('join', [{}, {}]);
    expect([joining.match(/^changed:/gm)?.length, joining.includes('qjoin1_')]).toEqual([1, false]);
    const node = await startDaemon(
      'node',
      nodeCommand(daemonScript, 'node', '--json', '--config', path('quarry.toml')),
      {
        onStart: (started) => onTestFinished(() => started.stop()),
      },
    );
    const stdout = await play(
      'approve',
      ['', 'bank', ''].map((group) => ({ quarry_group: group })),
    );
    expect(stdout.match(/\w+(?=: \[node -> seeder)/g)).toEqual(['changed', 'changed', 'ok']);
    const nodes = (await seeder.client.call(listHosts)).filter(({ role }) => role === 'node');
    expect(nodes.find(({ peer }) => peer === node.nodeId)).toMatchObject({ state: 'approved', group: 'bank' });
    expect(nodes.filter(({ peer }) => peer !== node.nodeId)).toMatchObject([{ state: 'waiting' }]);
  });
});
