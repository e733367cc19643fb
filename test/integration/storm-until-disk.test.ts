// A storm with `--until disk`: Quarry prepares the disks of the instances, and all of them are right.
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { systemClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { stormCli } from '../../packages/storm/src/main.ts';
import { describeWithNetwork } from '../../packages/storm/test/network/describe-with-network.ts';
import { isInstalled } from '../setup/describe-with.ts';

const scenario = `about = "Two shelved instances of one image."
[hosts]
count = 2
[[images]]
name = "base"
size = "6MiB"
[[images]]
name = "snapshot"
count = "perHost"
size = "8MiB"
base = "base"
common = "75%"
[[unshelves]]
images = "snapshot"
choose = "own"
`;

describeWithNetwork('a storm of shelved instances', () => {
  test.runIf(isInstalled('qemu-utils'))('measures the time until Quarry has prepared their disks', async () => {
    const directory = await mkdtemp(join(tmpdir(), 'quarry-disk-'));
    try {
      const file = join(directory, 'shelved.toml');
      await writeFile(file, scenario);
      const written = { out: '', err: '' };
      const code = await stormCli(['--scenario', file, '--scale', '1', '--until', 'disk'], {
        out: { write: (text) => (written.out += text) },
        err: { write: (text) => (written.err += text) },
        clock: systemClock,
        signal: new AbortController().signal,
      });
      expect(written.err).toContain('quarry prepared 2 of 2 disks');
      expect(code, written.out).toBe(0);
    } finally {
      await rm(directory, { recursive: true });
    }
  });
});
