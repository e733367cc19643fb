import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import type * as NodeTls from 'node:tls';

let isTrusted = false;

/**
 * Makes TLS connections trust the certificate authorities of the host, like `curl`, in addition to those of Node.js.
 * Reading them takes 0.1 s, so call this only before a TLS connection.
 */
export function trustHostAuthorities(): void {
  if (isTrusted) return;
  isTrusted = true;
  const tls: typeof NodeTls = process.getBuiltinModule('node:tls'); // an import would load the module in all processes
  tls.setDefaultCACertificates([...new Set([...tls.getCACertificates('default'), ...tls.getCACertificates('system')])]);
}

/**
 * Returns the authorities of the host and of Node.js, and those in a file or directory.
 * @throws as `readAuthorities`
 */
export function hostAuthoritiesWith(path: string): string[] {
  trustHostAuthorities();
  return [...process.getBuiltinModule('node:tls').getCACertificates('default'), readAuthorities(path)];
}

/** In a directory, OpenSSL trusts only the names that `openssl rehash` makes. */
const HASHED_NAME = /^[0-9a-f]{8}[.]\d+$/;

/**
 * Reads certificate authorities (PEM) from a file or a directory, as OpenStack's clients do.
 * @throws the errors of the system; Error if there are none, because Node would then trust its own authorities
 */
export function readAuthorities(path: string): string {
  const hashedFiles = (): string[] =>
    readdirSync(path).flatMap((name) => (HASHED_NAME.test(name) ? join(path, name) : []));
  const files = statSync(path).isDirectory() ? hashedFiles().filter(existsSync) : [path];
  const text = files.map((file) => readFileSync(file, 'utf8')).join('\n');
  if (text === '') throw new Error('it has no certificates. A directory needs "openssl rehash"');
  return text;
}
