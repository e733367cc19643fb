import { mkdtemp, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { readCaCertificates } from '../src/index.ts';

test('reads only the certificates with OpenSSL hash names from a CA directory', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-authorities-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  for (const name of ['root', 'issuing', 'other']) await writeFile(join(directory, name), name);
  expect(() => readCaCertificates(directory)).toThrow('openssl rehash');
  for (const [i, name] of ['root', 'issuing', 'removed'].entries())
    await symlink(name, join(directory, `0123abcd.${i}`));
  expect(readCaCertificates(directory)).toBe('root\nissuing');
  expect(readCaCertificates(join(directory, 'other'))).toBe('other');
});
