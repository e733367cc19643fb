import { mkdtemp, mkdtempDisposable, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { readCaCertificates } from '../src/index.ts';

const pem = (name: string): string => `-----BEGIN CERTIFICATE-----\n${name}\n-----END CERTIFICATE-----\n`;

test('reads only the certificates with OpenSSL hash names from a CA directory', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-authorities-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  for (const name of ['root', 'issuing', 'other']) await writeFile(join(directory, name), pem(name));
  expect(() => readCaCertificates(directory)).toThrow('openssl rehash');
  for (const [i, name] of ['root', 'issuing', 'removed'].entries())
    await symlink(name, join(directory, `0123abcd.${i}`));
  expect(readCaCertificates(directory)).toBe(`${pem('root')}\n${pem('issuing')}`);
  expect(readCaCertificates(join(directory, 'other'))).toBe(pem('other'));
});

test('accepts a bundle with a comment that is not UTF-8, and refuses one in UTF-16', async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), 'quarry-authorities-'));
  const path = join(directory.path, 'ca.pem');
  await writeFile(path, `# Zürich\n${pem('root')}`, 'latin1');
  expect(readCaCertificates(path)).toContain(pem('root'));
  await writeFile(path, pem('root'), 'utf16le');
  expect(() => readCaCertificates(path)).toThrow('PEM format and UTF-8');
});
