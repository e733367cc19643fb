import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { startProcess, type Place } from '@quarry/rig';
import { expect, it, onTestFinished } from 'vitest';
import { createHostClients } from '../../src/methods/host-clients.ts';

const places: readonly Place[] = ['a', 'b'].map((name) => ({ name, address: '127.0.0.1', prefix: [] }));

async function stateOf(pid: number): Promise<string | undefined> {
  return /^State:\s+(\w)/m.exec(await readFile(`/proc/${pid}/status`, 'utf8'))?.[1];
}

it('kills the client processes of one host without affecting other hosts', async ({ signal }) => {
  const clients = createHostClients(places);
  const peers = [0, 1].map((host) => {
    const peer = startProcess('a peer', ['sleep', '60'], { signal });
    clients.add(host, peer);
    return peer;
  });
  const client = clients.run(0, ['sleep', '60'], { signal });
  const other = clients.run(1, ['sh', '-c', 'echo alive'], { signal });
  const died = expect(client).rejects.toThrow('the host was killed');
  await clients.kill(0);
  await died;
  expect(await other).toBe('alive\n');
  expect(peers[0]?.signal('SIGCONT')).toBe(false);
  expect(peers[1]?.signal('SIGCONT')).toBe(true);
  await clients.kill(1);
});

it('runs new clients on a host after it was killed', async ({ signal }) => {
  const clients = createHostClients(places);
  await clients.kill(0);
  expect(await clients.run(0, ['echo', 'back'], { signal })).toBe('back\n');
});

it('suspends processes on a stalled host until the host resumes', async ({ signal }) => {
  const clients = createHostClients(places);
  clients.setStalled(0, true);
  const peer = startProcess('a peer', ['sleep', '60'], { signal });
  clients.add(0, peer);
  await expect.poll(() => stateOf(peer.pid)).toBe('T');
  clients.setStalled(0, false);
  await expect.poll(() => stateOf(peer.pid)).toBe('S');
  await clients.kill(0);
});

/** Returns a function that fetches image 0 on host 1 into the named file and returns the file's contents. */
async function createFetcher(): Promise<(name: string, fetch?: () => Promise<void>) => Promise<string>> {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-held-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const clients = createHostClients(places);
  const { signal } = new AbortController();
  return async (name, fetch) => {
    if (name === 'after the kill') await clients.kill(1);
    const file = join(directory, name);
    await clients.ensureImage({ host: 1, image: 0, file }, fetch ?? (() => writeFile(file, `fetched to ${name}`)), {
      signal,
    });
    return await readFile(file, 'utf8');
  };
}

it('downloads an image only once per host, even for concurrent requests', async () => {
  const ensureImage = await createFetcher();
  expect(await Promise.all([ensureImage('a'), ensureImage('b')])).toEqual(['fetched to a', 'fetched to a']);
  expect(await ensureImage('c')).toBe('fetched to a');
});

it('downloads an image again after a failed download and after the host was killed', async () => {
  const ensureImage = await createFetcher();
  const failing = ensureImage('a', () => Promise.reject(new Error('no route')));
  const waiting = ensureImage('b');
  await expect(failing).rejects.toThrow('no route');
  expect(await waiting).toBe('fetched to b');
  expect(await ensureImage('after the kill')).toBe('fetched to after the kill');
});
