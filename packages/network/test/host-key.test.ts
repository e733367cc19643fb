import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { encodeHostKey, loadHostKey } from '../src/credentials.ts';
import { newCredentials } from './nodes.ts';

test('loads credentials from a host key file, and reports a modified or truncated file as corrupt', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-host-key-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const path = join(directory, 'host.key');
  expect(await loadHostKey(path)).toBeUndefined();
  const credentials = await newCredentials();
  const text = encodeHostKey(credentials);
  await writeFile(path, text, { mode: 0o600 });
  const { certificate, identity } = credentials;
  expect(await loadHostKey(path)).toMatchObject({ certificate, identity: { peerId: identity.peerId } });
  // Skip the last base64url character, which contains unused bits.
  for (let at = 0; at < text.length - 2; at += 7) {
    const changed = text.slice(0, at) + (text[at] === 'A' ? 'B' : 'A') + text.slice(at + 1);
    for (const damaged of [changed, text.slice(0, at)]) {
      await writeFile(path, damaged);
      await expect(loadHostKey(path)).rejects.toMatchObject({ details: { isDamaged: true } });
    }
  }
});
