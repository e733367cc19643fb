import { chmod, mkdtemp, readdir, readFile, rm, stat, truncate, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { privateKeyToProtobuf, generateKeyPair } from '@libp2p/crypto/keys';
import { createSeededRandom, systemRandom } from '@quarry/runtime';
import { afterAll, describe, expect, test } from 'vitest';
import { verify, createPublicKey } from 'node:crypto';
import { createIdentity, loadIdentity } from '../src/identity.ts';
import { parsePeerId, peerOfPublicKey, publicKeyOfPeer } from '../src/addresses.ts';

const tempDirs: string[] = [];
const newDirectory = async (): Promise<string> => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-identity-'));
  tempDirs.push(directory);
  return directory;
};
const newPath = async (): Promise<string> => join(await newDirectory(), 'state', 'identity.key');

afterAll(() => Promise.all(tempDirs.map((directory) => rm(directory, { recursive: true }))));

describe('identity', () => {
  test('creates signatures that the public key verifies, and derives the peer ID from that key', async () => {
    const identity = await createIdentity(systemRandom);
    const message = Buffer.from('a statement');
    const key = createPublicKey({
      key: { kty: 'OKP', crv: 'Ed25519', x: Buffer.from(identity.publicKey).toString('base64url') },
      format: 'jwk',
    });
    expect(verify(null, message, key, await identity.sign(message))).toBe(true);
    expect(publicKeyOfPeer(identity.peerId)).toEqual(identity.publicKey);
    expect(peerOfPublicKey(identity.publicKey)).toBe(identity.peerId);
    expect(parsePeerId(identity.peerId)).toBe(identity.peerId);
  });

  test('derives the same identity from the same random seed, and a different one from another seed', async () => {
    const [one, same, other] = await Promise.all([1, 1, 2].map((seed) => createIdentity(createSeededRandom(seed))));
    expect(same?.peerId).toBe(one?.peerId);
    expect(other?.peerId).not.toBe(one?.peerId);
  });

  test.for(['', 'hello', '12D3KooW', 'QmNnooDu7bfjPFoTZYxMNLWUQJyrVwtbZg5gBMjTezGAJN'])(
    'rejects %j as a peer ID',
    (text) => {
      expect(() => parsePeerId(text)).toThrow(expect.objectContaining({ code: 'SWARM_BAD_ADDRESS' }));
    },
  );
});

describe('identity file', () => {
  test('creates the identity file once with owner-only permissions, then reuses it', async () => {
    const path = await newPath();
    const created = await loadIdentity(path, systemRandom);
    expect((await stat(path)).mode & 0o777).toBe(0o600);
    expect(await readdir(join(path, '..'))).toEqual(['identity.key']);
    const read = await loadIdentity(path, systemRandom);
    expect(read.peerId).toBe(created.peerId);
    expect(await readFile(path)).toEqual(Buffer.from(privateKeyToProtobuf(created.privateKey)));
  });

  test('returns the same identity to concurrent callers that race to create the file', async () => {
    const path = await newPath();
    const all = await Promise.all(Array.from({ length: 8 }, () => loadIdentity(path, systemRandom)));
    expect(new Set(all.map(({ peerId }) => peerId)).size).toBe(1);
    expect(await readdir(join(path, '..'))).toEqual(['identity.key']);
  });

  test.for([
    ['is empty', async (path: string) => await truncate(path, 0)],
    ['is truncated', async (path: string) => await truncate(path, 40)],
    ['is not a key', async (path: string) => await writeFile(path, 'not a key at all')],
    [
      'has a flipped bit',
      async (path: string) => {
        const bytes = await readFile(path);
        bytes[20] = (bytes[20] ?? 0) ^ 1;
        await writeFile(path, bytes);
      },
    ],
    [
      'contains a different key type',
      async (path: string) => await writeFile(path, privateKeyToProtobuf(await generateKeyPair('secp256k1'))),
    ],
    ['is readable by other users', async (path: string) => await chmod(path, 0o644)],
  ] as const)(
    'rejects an identity file that %s with its path and a fix, without modifying the file',
    async ([, damage]) => {
      const path = await newPath();
      await loadIdentity(path, systemRandom);
      await damage(path);
      const before = await readFile(path);
      await expect(loadIdentity(path, systemRandom)).rejects.toMatchObject({
        code: 'SWARM_BAD_IDENTITY',
        message: expect.stringMatching(/Restore the file from a backup|chmod 600/),
        details: { path },
      });
      expect(await readFile(path)).toEqual(before);
    },
  );

  test('fails with SWARM_BAD_IDENTITY if the identity file cannot be created', async () => {
    const path = join(await newPath(), 'identity.key');
    const file = join(await newDirectory(), 'file');
    await writeFile(file, '');
    await expect(loadIdentity(join(file, 'identity.key'), systemRandom)).rejects.toMatchObject({
      code: 'SWARM_BAD_IDENTITY',
    });
    await expect(loadIdentity(path, systemRandom)).resolves.toBeDefined();
  });
});
