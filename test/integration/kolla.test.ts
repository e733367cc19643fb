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
/**
 * Prints the Glance endpoint that Nova would use with the first file, and then with both. Later files override earlier
 * ones, as when Kolla merges them.
 */
const PRINT_GLANCE = `
import sys
from nova import conf, context
from nova.image import glance
for files in sys.argv[1:2], sys.argv[1:3]:
    conf.CONF([], default_config_files=files, default_config_dirs=[])
    print(next(glance.get_api_servers(context.get_admin_context())))
`;

describeWith(['python3-nova'], 'the Nova settings for Kolla', () => {
  test('points Nova at the gateway even though Kolla sets api_servers', async () => {
    const directory = await mkdtemp(join(tmpdir(), 'quarry-kolla-'));
    onTestFinished(() => rm(directory, { recursive: true }));
    const ofKolla = join(directory, 'nova.conf');
    await writeFile(ofKolla, `[glance]\napi_servers = ${KOLLAS_GLANCE}\n`);
    const { stdout } = await promisify(execFile)('/usr/bin/python3', ['-c', PRINT_GLANCE, ofKolla, OVERRIDES]);
    expect(stdout).toBe(`${KOLLAS_GLANCE}\nhttp://127.0.0.1:9292\n`);
  });
});
