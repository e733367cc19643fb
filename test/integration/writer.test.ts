// Tests `quarry writer` as started by systemd socket activation, and as started in a container.
import { spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '@quarry/rig';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { createWriterClient } from '../../packages/nova/src/writer/writer-client.ts';
import type { DiskWriter } from '../../packages/nova/src/writer/disk-writer.ts';
import { createNovaHost, instance, placementOf, snapshot } from '../../packages/nova/test/support/nova-host.ts';
import type { NovaHost } from '../../packages/nova/test/support/nova-host.ts';
import { describeWith } from '../setup/describe-with.ts';

function suite(commandOf: (writer: readonly string[], socketPath: string) => readonly string[]): void {
  let host: NovaHost;
  let writer: DiskWriter;
  let child: ChildProcess;

  beforeEach(async () => {
    host = await createNovaHost();
    const socketPath = join(host.nova.instancesPath, 'writer.sock');
    const quarry = [process.execPath, '--conditions=source', process.env.QUARRY_TEST_DAEMON ?? ''];
    const args = ['writer', '--nova-set', `instances_path=${host.nova.instancesPath}`];
    const [program = '', ...rest] = commandOf([...quarry, ...args], socketPath);
    child = spawn(program, rest, { stdio: 'ignore' });
    writer = createWriterClient({ socketPath });
    await until(async () => (await host.files()).includes('writer.sock'));
  });
  afterEach(async () => {
    if (child.exitCode === null && child.signalCode === null) {
      child.kill('SIGKILL');
      await once(child, 'close');
    }
    await host.remove();
  });

  test('writes a prepared disk, and leaves it for Nova when stopped', async () => {
    await host.spawn();
    expect(await writer.inspectDisks({ snapshot, instance })).toMatchObject({ isSpawning: true, suspects: [] });
    const raw = Buffer.alloc(2 ** 20, 'the disk');
    await host.lock(snapshot);
    await writer.place(await placementOf(host.nova, raw), { onBuilt: () => void host.download() });
    child.kill('SIGTERM');
    expect(await once(child, 'close')).toEqual([0, null]);
    expect((await readFile(`${host.base(snapshot)}.part`)).equals(raw)).toBe(true);
    expect(await host.files()).toContain(`${instance}/disk`);
    await expect(writer.status()).rejects.toMatchObject({ code: 'WRITER_UNREACHABLE' });
  });

  test('finishes a request in progress before stopping', async () => {
    await host.spawn();
    await host.lock(snapshot);
    const raw = Buffer.alloc(2 ** 20, 'the disk');
    const built = Promise.withResolvers<void>();
    const placing = writer.place(await placementOf(host.nova, raw), { onBuilt: built.resolve });
    await built.promise;
    const closed = once(child, 'close');
    child.kill('SIGTERM');
    // Give the disk writer time to exit, which it would do if it failed to wait for the request.
    await sleep(500);
    await host.download();
    await placing;
    expect(await closed).toEqual([0, null]);
    expect((await readFile(`${host.base(snapshot)}.part`)).equals(raw)).toBe(true);
  });
}

describeWith(['systemd', 'qemu-utils', 'python3'], 'quarry writer with systemd socket activation', () =>
  suite((writer, path) => ['/usr/bin/systemd-socket-activate', `--listen=${path}`, '--fdname=writer', ...writer]),
);
describeWith(['qemu-utils', 'python3'], 'quarry writer --listen', () =>
  suite((writer, path) => [...writer, '--listen', path]),
);
