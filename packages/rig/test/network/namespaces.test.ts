import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { mkdir, readdir, rmdir } from 'node:fs/promises';
import { fileURLToPath } from 'node:url';
import { createLifecycle, systemClock } from '@quarry/runtime';
import { expect, it, vi } from 'vitest';
import { harnessPrefix, removeStaleNetworks, stalePrefixes } from '../../src/network/namespaces.ts';
import { createTestNetwork } from '../../src/network/test-network.ts';
import { describeWithNetwork } from '../../../../test/setup/describe-with-network.ts';
import { stormOf } from '../../src/network/small-network.ts';

const storm = stormOf({ zones: [2, 1], mbit: 20, originMbit: 20 });

function isRunning(pid: number): boolean {
  return existsSync(`/proc/${pid}/ns/net`) && existsSync(`/proc/${pid}/exe`);
}

async function namespacesOf(pid: number | undefined): Promise<readonly string[]> {
  return (await readdir('/run/netns')).filter((name) => name.startsWith(`quarry-${pid}.`));
}

it('identifies leftovers from killed runs by PID and start time, because PIDs can be reused', async () => {
  const own = await harnessPrefix();
  const reused = `quarry-${process.pid}.1-`;
  const names = [`${own}1-spine`, `${reused}1-h0`, `${reused}1-h1`, 'quarry-demo-1', `quarry-${process.pid}-1-h0`];
  expect(await stalePrefixes(names)).toEqual([reused]);
});

describeWithNetwork('test network cleanup', () => {
  it('reports a leftover namespace that cannot be removed, and creates the network anyway', async () => {
    const stuck = `quarry-${process.pid}.1-1-h0`;
    await mkdir(`/run/netns/${stuck}`, { recursive: true }); // `ip netns delete` removes only files
    const lifecycle = createLifecycle();
    const notes: string[] = [];
    try {
      const deps = { clock: systemClock, lifecycle, note: (line: string) => void notes.push(line) };
      const network = await createTestNetwork(deps, { storm, signal: lifecycle.signal });
      expect(network.hosts).toHaveLength(3);
      expect(notes.join()).toContain(`cannot remove the network namespaces ${stuck}`);
    } finally {
      await lifecycle.close();
      await rmdir(`/run/netns/${stuck}`);
    }
  });

  it('kills all processes and removes all namespaces when the lifecycle closes', async () => {
    const lifecycle = createLifecycle();
    const network = await createTestNetwork({ clock: systemClock, lifecycle }, { storm, signal: lifecycle.signal });
    const [command = '', ...prefix] = network.origin.prefix;
    const forgotten = spawn(command, [...prefix, 'sh', '-c', 'echo here; exec sleep 1000'], { stdio: 'pipe' });
    const ended = once(forgotten, 'close');
    await once(forgotten.stdout, 'data'); // the process is now inside the namespace
    expect((await namespacesOf(process.pid)).length).toBe(5); // switches, origin, three hosts
    await lifecycle.close();
    await ended;
    expect(await namespacesOf(process.pid)).toEqual([]);
  });

  it('removes a partly built network when its creation is aborted', async () => {
    for (const namespaces of [1, 100, 303]) {
      const lifecycle = createLifecycle();
      const giveUp = new AbortController();
      const large = stormOf({ zones: [301], mbit: 20, originMbit: 20 });
      const making = createTestNetwork({ clock: systemClock, lifecycle }, { storm: large, signal: giveUp.signal });
      const outcome = making.then(
        () => 'made',
        (error: unknown) => error,
      );
      await vi.waitFor(
        async () => expect((await namespacesOf(process.pid)).length).toBeGreaterThanOrEqual(namespaces),
        { interval: 1, timeout: 60_000 },
      );
      giveUp.abort(new Error('aborted by the test'));
      await lifecycle.close();
      expect(await outcome).toEqual(new Error('aborted by the test'));
      expect(await namespacesOf(process.pid)).toEqual([]);
    }
  });

  it('kills child processes when the harness is killed, and cleans up the rest on the next run', async () => {
    const script = fileURLToPath(new URL('./run-and-hang.ts', import.meta.url));
    const harness = spawn(process.execPath, ['--conditions=source', script], { stdio: ['ignore', 'pipe', 'inherit'] });
    const [data] = (await once(harness.stdout, 'data')) as [Buffer];
    const { own, shell, grandchild } = JSON.parse(data.toString());
    await removeStaleNetworks({ clock: systemClock }, () => {});
    expect([own, shell, grandchild].map(isRunning)).toEqual([true, true, true]); // their harness is still running
    harness.kill('SIGKILL');
    await once(harness, 'exit');
    await vi.waitFor(() => expect([own, shell].map(isRunning)).toEqual([false, false]), {
      interval: 5,
      timeout: 60_000,
    });
    await removeStaleNetworks({ clock: systemClock }, () => {});
    expect(isRunning(grandchild)).toBe(false);
    expect(await namespacesOf(harness.pid)).toEqual([]);
  });
});
