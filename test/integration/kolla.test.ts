// Tests deploy/kolla/nova-compute.conf by loading it with Nova's own code.
import { execFile } from 'node:child_process';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';
import { describeWith } from '../setup/describe-with.ts';

const OVERRIDES = join(import.meta.dirname, '../../deploy/kolla/nova-compute.conf');
const KOLLAS_GLANCE = 'http://controller:9292';
/** Prints the Glance endpoint that Nova would use. Later files override earlier ones, as when Kolla merges them. */
const PRINT_GLANCE = `
import sys
from nova import conf, context
from nova.image import glance
conf.CONF([], default_config_files=sys.argv[1:], default_config_dirs=[])
print(next(glance.get_api_servers(context.get_admin_context())))
`;

async function glanceOfNova(files: readonly string[]): Promise<string> {
  const { stdout } = await promisify(execFile)('/usr/bin/python3', ['-c', PRINT_GLANCE, ...files]);
  return stdout.trim();
}

describeWith(['python3-nova'], 'the Nova settings for Kolla', () => {
  test('points Nova at the gateway even though Kolla sets api_servers', async () => {
    const directory = await mkdtemp(join(tmpdir(), 'quarry-kolla-'));
    onTestFinished(() => rm(directory, { recursive: true }));
    const ofKolla = join(directory, 'nova.conf');
    await writeFile(ofKolla, `[glance]\napi_servers = ${KOLLAS_GLANCE}\n`);
    expect(await glanceOfNova([ofKolla])).toBe(KOLLAS_GLANCE);
    expect(await glanceOfNova([ofKolla, OVERRIDES])).toBe('http://127.0.0.1:9292');
  });
});
