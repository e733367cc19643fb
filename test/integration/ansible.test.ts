import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';
import { describeWith } from '../setup/describe-with.ts';

const playbook = resolve(import.meta.dirname, '../../deploy/ansible/site.yml');

describeWith(['ansible-core'], 'the Ansible role', () => {
  test('says in check mode what it would do, and does nothing', async () => {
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
        { env: { ...process.env, ANSIBLE_LOCALHOST_WARNING: 'false', ANSIBLE_STDOUT_CALLBACK: 'default' } },
      );
      expect(stdout).toMatch(/failed=0/);
      expect(stdout).toContain('Write the settings');
      expect(existsSync('/etc/quarry')).toBe(wasThere);
    } finally {
      await rm(directory, { recursive: true, force: true });
    }
  });
});
