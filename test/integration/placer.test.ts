// `quarry placer` as systemd starts it: with the first connection to its socket.
import { spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { createPlacerClient } from '../../packages/nova/src/placer/placer-client.ts';
import type { Placer } from '../../packages/nova/src/placer/placer.ts';
import { createNovaHost, instance, placementOf, snapshot } from '../../packages/nova/test/support/nova-host.ts';
import type { NovaHost } from '../../packages/nova/test/support/nova-host.ts';
import { describeWith } from '../setup/describe-with.ts';
import { until } from './support/until.ts';

describeWith(['systemd', 'qemu-utils', 'python3'], 'quarry placer', () => {
  let host: NovaHost;
  let placer: Placer;
  let child: ChildProcess;

  beforeEach(async () => {
    host = await createNovaHost();
    const socketPath = join(host.nova.instancesPath, 'placer.sock');
    const quarry = [process.execPath, process.env.QUARRY_TEST_DAEMON ?? ''];
    const words = ['placer', '--nova-set', `instances_path=${host.nova.instancesPath}`];
    child = spawn(
      '/usr/bin/systemd-socket-activate',
      [`--listen=${socketPath}`, '--fdname=placer', ...quarry, ...words],
      { stdio: 'ignore' },
    );
    placer = createPlacerClient({ socketPath });
    await until(async () => (await host.files()).includes('placer.sock'));
  });
  afterEach(async () => {
    if (child.exitCode === null && child.signalCode === null) {
      child.kill('SIGKILL');
      await once(child, 'close');
    }
    await host.remove();
  });

  test('starts with the first request, places a disk, and leaves it to Nova when it stops', async () => {
    await host.spawn();
    expect(await placer.lookAtDisks({ snapshot, instance })).toMatchObject({ isSpawning: true, suspects: [] });
    const raw = Buffer.alloc(2 ** 20, 'the disk');
    await host.lock(snapshot);
    await placer.place(await placementOf(host.nova, raw), { onBuilt: () => void host.download() });
    child.kill('SIGTERM');
    expect(await once(child, 'close')).toEqual([0, null]);
    expect((await readFile(`${host.base(snapshot)}.part`)).equals(raw)).toBe(true);
    expect(await host.files()).toContain(`${instance}/disk`);
    await expect(placer.status()).rejects.toMatchObject({ code: 'PLACER_UNREACHABLE' });
  });
});
