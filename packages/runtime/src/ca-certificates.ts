/**
 * The certificate authorities that vouch for Glance, Keystone and Nova. Nova reads them for each connection, so an
 * operator can replace an authority without a restart. Quarry must do the same, and Node.js reads them only once.
 */
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import type { SecureContext } from 'node:tls';

export interface CaCertificates {
  /** A file or directory with authorities (PEM). Empty or undefined: those that this host trusts. */
  readonly caFile?: string | undefined;
  /** Whether the authorities of this host count beside those of `caFile`. */
  readonly includesHost?: boolean;
}

/** Where Debian, Red Hat, SUSE and Alpine keep the authorities of a host. */
const HOST_BUNDLES = [
  '/etc/ssl/certs/ca-certificates.crt',
  '/etc/pki/tls/certs/ca-bundle.crt',
  '/etc/ssl/ca-bundle.pem',
  '/etc/ssl/cert.pem',
];
/** In a directory, OpenSSL trusts only the names that `openssl rehash` makes. */
const HASHED_NAME = /^[0-9a-f]{8}[.]\d+$/;

/** Parsing the authorities of a host takes 0.1 s, so a context is kept until one of its files changes. */
const contexts = new Map<string, { readonly stamp: string; readonly context: SecureContext }>();

/**
 * Returns the context for one new TLS connection, with the authorities as they are now. While `caFile` is missing or
 * empty, for example while an operator replaces it, the last ones stay in use.
 * @throws as `readCaCertificates`, if this process has never read `caFile`
 */
export function secureContextOf({ caFile = '', includesHost = false }: CaCertificates): SecureContext {
  const key = JSON.stringify([caFile, includesHost]);
  const known = contexts.get(key);
  const hasHost = includesHost || caFile === '';
  try {
    const hostFiles = hasHost ? findHostFiles() : [];
    const stamp = [...hostFiles, ...(caFile === '' ? [] : filesOf(caFile))].map(stampOf).join();
    if (known?.stamp === stamp) return known.context;
    const tls = process.getBuiltinModule('node:tls'); // an import would load the module in all processes
    const ofHost = hasHost ? [...tls.getCACertificates('default'), textOf(hostFiles)] : [];
    const context = tls.createSecureContext({ ca: caFile === '' ? ofHost : [...ofHost, readCaCertificates(caFile)] });
    contexts.set(key, { stamp, context });
    return context;
  } catch (error) {
    if (known) return known.context;
    throw error;
  }
}

/**
 * Reads certificate authorities (PEM) from a file or a directory, as OpenStack's clients do.
 * @throws the errors of the system; Error if there are none, because Node would then trust its own authorities
 */
export function readCaCertificates(path: string): string {
  const text = textOf(filesOf(path));
  if (text === '') throw new Error('it has no certificates. A directory needs "openssl rehash"');
  return text;
}

/** The variables are those of OpenSSL, so the result is what `curl` trusts. */
function findHostFiles(): string[] {
  const { SSL_CERT_FILE: file, SSL_CERT_DIR: directories = '' } = process.env;
  const paths = [file ?? HOST_BUNDLES.find(existsSync) ?? '', ...directories.split(':')];
  return paths.filter(existsSync).flatMap(filesOf);
}

function filesOf(path: string): string[] {
  if (!statSync(path).isDirectory()) return [path];
  const files = readdirSync(path).flatMap((name) => (HASHED_NAME.test(name) ? join(path, name) : []));
  return files.filter(existsSync);
}

function textOf(files: readonly string[]): string {
  return files.map((file) => readFileSync(file, 'utf8')).join('\n');
}

function stampOf(file: string): string {
  const { ino, size, ctimeNs } = statSync(file, { bigint: true });
  return `${file} ${ino} ${size} ${ctimeNs}`;
}
