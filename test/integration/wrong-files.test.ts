// Gives commands a disk image or endless input where they expect a small text file.
import { execFile } from 'node:child_process';
import { mkdtempDisposable, truncate, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { daemonScript } from '@quarry/rig';
import { expect, test } from 'vitest';

const JOIN = 'join --no-start --config quarry.toml --data data';
const SCAN = 'scan --origin glance --origin-url https://127.0.0.1:1';

test.for([
  'quarry config check --config disk.img',
  'quarry config check --config /dev/zero',
  'yes | quarry config check --config /dev/stdin',
  `quarry ${JOIN} --token-file disk.img`,
  `yes | quarry ${JOIN} --token-file -`,
  `quarry ${SCAN} --origin-token-file disk.img`,
  `quarry ${SCAN} --origin-credentials disk.img`,
  `printf 'origin.caFile = "disk.img"' >quarry.toml; quarry ${SCAN} --config quarry.toml`,
  'quarry seed --data data --listen 127.0.0.1:0 --cluster-key-file disk.img',
])('"%s" states the limit for text files', async (command) => {
  await using directory = await mkdtempDisposable(join(tmpdir(), 'quarry-wrong-'));
  await writeFile(join(directory.path, 'quarry.toml'), '');
  await writeFile(join(directory.path, 'disk.img'), '', { mode: 0o600 });
  await truncate(join(directory.path, 'disk.img'), 2 ** 34);
  const script = command.replace('quarry ', '"$0" --conditions=source "$1" ');
  const running = promisify(execFile)('sh', ['-c', script, process.execPath, daemonScript], { cwd: directory.path });
  await expect(running).rejects.toMatchObject({ stderr: expect.stringMatching(/limit\sof\s4.00\sMiB/) });
});
