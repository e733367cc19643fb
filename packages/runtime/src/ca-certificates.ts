/**
 * The CA certificates used to verify Glance, Keystone and Nova. Nova rereads them for each connection, so operators can
 * replace a CA without a restart. Quarry must behave the same way, but Node.js loads them only once.
 */
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import type { SecureContext } from 'node:tls';

export interface CaCertificates {
  /** A file or directory of PEM CA certificates. If empty or undefined, the host's trust store is used. */
  readonly caFile?: string | undefined;
  /** Whether to trust the host's CAs in addition to those in `caFile`. */
  readonly includesHost?: boolean;
}

/** Locations of the system CA bundle on Debian, Red Hat, SUSE and Alpine. */
const HOST_BUNDLES = [
  '/etc/ssl/certs/ca-certificates.crt',
  '/etc/pki/tls/certs/ca-bundle.crt',
  '/etc/ssl/ca-bundle.pem',
  '/etc/ssl/cert.pem',
];
/** In a CA directory, OpenSSL trusts only the file names that `openssl rehash` creates. */
const HASHED_NAME = /^[0-9a-f]{8}[.]\d+$/;

/** Parsing the host's CA bundle takes 0.1 s, so each context is cached until one of its files changes. */
const contexts = new Map<string, { readonly stamp: string; readonly context: SecureContext }>();

/**
 * Returns the TLS context for a new connection, with the current CA certificates. If `caFile` is missing or empty, for
 * example while an operator replaces it, the previous certificates remain in use.
 * @throws the errors of `readCaCertificates`, if this process has never read `caFile` successfully
 */
export function secureContextOf({ caFile = '', includesHost = false }: CaCertificates): SecureContext {
  const key = JSON.stringify([caFile, includesHost]);
  const known = contexts.get(key);
  const hasHost = includesHost || caFile === '';
  try {
    const hostFiles = hasHost ? findHostFiles() : [];
    const stamp = [...hostFiles, ...(caFile === '' ? [] : filesOf(caFile))].map(stampOf).join();
    if (known?.stamp === stamp) return known.context;
    const tls = process.getBuiltinModule('node:tls'); // a static import would load it in every process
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
 * Reads PEM CA certificates from a file or directory, as OpenStack clients do.
 * @throws system errors, or Error if there are no certificates, because Node.js would then trust its built-in CAs
 */
export function readCaCertificates(path: string): string {
  const text = textOf(filesOf(path));
  if (text === '') throw new Error('no certificates found. If this is a directory, run "openssl rehash" on it');
  return text;
}

/** Honors OpenSSL's environment variables, so that Quarry trusts the same CAs as `curl`. */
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
