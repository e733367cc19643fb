import { mkdtemp, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createSeededRandom, systemRandom } from '@quarry/runtime';
import { afterAll, describe, expect, test } from 'vitest';
import {
  fingerprintOf,
  generateClusterKey,
  loadClusterKey,
  parseClusterKey,
  saveClusterKey,
} from '../src/cluster-key.ts';

const PREFIX = 'quarry-cluster-key-v1:';
const good = generateClusterKey(createSeededRandom(1));
const encoded = (bytes: Uint8Array): string => `${PREFIX}${Buffer.from(bytes).toString('base64url')}`;
const tempDirs: string[] = [];
const temporary = async (): Promise<string> => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-key-'));
  tempDirs.push(directory);
  return directory;
};

afterAll(() => Promise.all(tempDirs.map((directory) => rm(directory, { recursive: true }))));

describe('cluster key', () => {
  test('encodes a cluster key as one line, and ignores surrounding whitespace when parsing it', () => {
    expect(good).toMatch(/^quarry-cluster-key-v1:[A-Za-z0-9_-]{43}$/);
    expect(parseClusterKey(`\n ${good}\r\n`).publicKey).toEqual(parseClusterKey(good).publicKey);
  });

  test('gives different cluster keys different fingerprints', () => {
    const keys = Array.from({ length: 50 }, () => parseClusterKey(generateClusterKey(systemRandom)));
    expect(new Set(keys.map(({ publicKey }) => fingerprintOf(publicKey))).size).toBe(50);
  });

  test('does not expose the cluster key when serialized to JSON', () => {
    expect(JSON.stringify(parseClusterKey(good))).not.toContain(good.slice(PREFIX.length));
  });

  test.for([
    ['nothing', ''],
    ['a password', 'correct horse battery staple'],
    ['an unknown version', good.replace('v1', 'v2')],
    ['characters that are not base64url', `${good.slice(0, -2)}+/`],
    ['a key truncated by one character', good.slice(0, -1)],
    ['a key with two lines', `${good}\n${good}`],
    ['31 bytes', encoded(systemRandom.bytes(31))],
    ['129 bytes', encoded(systemRandom.bytes(129))],
    ['one byte repeated 32 times', encoded(new Uint8Array(32).fill(7))],
    ['a repeated word', encoded(Buffer.from('password'.repeat(4)))],
  ] as const)('rejects %s as a cluster key without quoting the input in the error', ([, text]) => {
    let error: unknown;
    try {
      parseClusterKey(text);
    } catch (thrown) {
      error = thrown;
    }
    expect(error).toMatchObject({ code: 'SWARM_BAD_IDENTITY' });
    if (text.length > PREFIX.length) expect(String(error)).not.toContain(text.slice(PREFIX.length));
  });
});

describe('cluster key file', () => {
  test('saves the cluster key with owner-only permissions and loads it back', async () => {
    const path = join(await temporary(), 'deep', 'cluster.key');
    await saveClusterKey(path, good);
    expect((await stat(path)).mode & 0o777).toBe(0o600);
    expect((await loadClusterKey(path))?.reveal()).toBe(good);
    expect(await readdir(join(path, '..'))).toEqual(['cluster.key']);
  });

  test('never overwrites an existing cluster key file', async () => {
    const path = join(await temporary(), 'cluster.key');
    await saveClusterKey(path, good);
    const again = saveClusterKey(path, generateClusterKey(systemRandom));
    await expect(again).rejects.toMatchObject({ code: 'SWARM_BAD_IDENTITY', details: { path } });
    expect(await readFile(path, 'utf8')).toBe(`${good}\n`);
  });

  test('rejects a malformed, world-readable or oversized cluster key file with a helpful error', async () => {
    const folder = await temporary();
    expect(await loadClusterKey(join(folder, 'missing'))).toBeUndefined();
    const malformed = join(folder, 'malformed');
    await writeFile(malformed, 'hello', { mode: 0o600 });
    await expect(loadClusterKey(malformed)).rejects.toThrow(malformed);
    const open = join(folder, 'open');
    await writeFile(open, good, { mode: 0o644 });
    await expect(loadClusterKey(open)).rejects.toThrow(/chmod 640/);
    const large = join(folder, 'large');
    await writeFile(large, good.repeat(100_000), { mode: 0o600 });
    await expect(loadClusterKey(large)).rejects.toThrow(/Check the path/);
    await expect(loadClusterKey(folder)).rejects.toMatchObject({ code: 'SWARM_BAD_IDENTITY' });
  });
});
