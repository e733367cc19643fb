/**
 * The CA certificates used to verify Glance, Keystone and Nova. Nova rereads them for each connection, so operators can
 * replace a CA without a restart. Quarry must behave the same way, but Node.js loads them only once.
 */
import { existsSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import type { SecureContext } from 'node:tls';
import { readTextFile } from './read-text-file.ts';

/** Locations of the system CA bundle on Debian, Red Hat, SUSE and Alpine. */
const HOST_BUNDLES = [
  '/etc/ssl/certs/ca-certificates.crt',
  '/etc/pki/tls/certs/ca-bundle.crt',
  '/etc/ssl/ca-bundle.pem',
  '/etc/ssl/cert.pem',
];
/** In a CA directory, OpenSSL trusts only the file names that `openssl rehash` creates. */
const HASHED_NAME = /^[0-9a-f]{8}[.]\d+$/;

interface Trust {
  readonly stamp: string;
  readonly certificates: string;
  readonly context: SecureContext;
}

type CaOptions = { readonly caFile?: string | undefined };

/** Parsing the host's CA bundle takes 0.1 s, so each context is cached until one of its files changes. */
const contexts = new Map<string, Trust>();

/**
 * Returns the TLS context for a new connection. It trusts the certificates that are currently in `caFile` or, without
 * one, in the host's trust store, but never Node's built-in list. While `caFile` cannot be read, for example because an
 * operator is replacing it, the previous certificates remain in use.
 * @throws the errors of `readCaCertificates`
 */
export function secureContextOf(options: CaOptions): SecureContext {
  return trustOf(options).context;
}

/** Returns the certificates of `secureContextOf` in PEM format, which unlike a context can be sent to another thread. */
export function trustedCertificatesOf(options: CaOptions): string {
  return trustOf(options).certificates;
}

function trustOf({ caFile = '' }: CaOptions): Trust {
  const known = contexts.get(caFile);
  try {
    const { stamp, read } = inspectCaCertificates(caFile);
    if (known?.stamp === stamp) return known;
    const text = read();
    contexts.delete(caFile); // an emptied file revokes its CAs, so do not fall back on them below
    const tls = process.getBuiltinModule('node:tls'); // a static import would load it in every process
    const certificates = caFile === '' ? text : unlessEmpty(text);
    // Pass an array, because Node.js would replace an empty string with its built-in list.
    const trust = { stamp, certificates, context: tls.createSecureContext({ ca: [certificates] }) };
    contexts.set(caFile, trust);
    return trust;
  } catch (error) {
    if (known && contexts.has(caFile)) return known;
    throw error;
  }
}

/**
 * Reads PEM CA certificates from a file or directory, as OpenStack clients do.
 * @throws the errors of `readTextFile`, or an Error with the code NO_CA_CERTIFICATES if there are no certificates
 */
export function readCaCertificates(path: string): string {
  return unlessEmpty(textOf(filesOf(path)));
}

/**
 * Returns a string that changes whenever the certificates in this file or directory do, and a function that reads them.
 * An empty path stands for the host's trust store.
 * @throws system errors
 */
export function inspectCaCertificates(path: string): { readonly stamp: string; readonly read: () => string } {
  const files = path === '' ? findHostFiles() : filesOf(path);
  return { stamp: files.map(stampOf).join(), read: () => textOf(files) };
}

function unlessEmpty(text: string): string {
  if (text.includes('CERTIFICATE-----')) return text;
  const message =
    'no certificates found. A file must be in PEM format and UTF-8. If this is a directory, run "openssl rehash" on it';
  throw Object.assign(new Error(message), { code: 'NO_CA_CERTIFICATES' });
}

/** Honors the environment variables of OpenSSL and Node.js, so that Quarry trusts the same CAs as other programs. */
function findHostFiles(): string[] {
  const { SSL_CERT_FILE: file, SSL_CERT_DIR: directories = '', NODE_EXTRA_CA_CERTS: extra = '' } = process.env;
  const paths = [file ?? HOST_BUNDLES.find(existsSync) ?? '', ...directories.split(':'), extra];
  return paths.filter(existsSync).flatMap(filesOf);
}

function filesOf(path: string): string[] {
  if (!statSync(path).isDirectory()) return [path];
  const files = readdirSync(path).flatMap((name) => (HASHED_NAME.test(name) ? join(path, name) : []));
  return files.filter(existsSync);
}

function textOf(files: readonly string[]): string {
  // OpenSSL, and therefore Nova, accepts a bundle with comments in any encoding.
  return files.map((file) => readTextFile(file, { allowInvalidBytes: true })).join('\n');
}

function stampOf(file: string): string {
  const { ino, size, ctimeNs } = statSync(file, { bigint: true });
  return `${file} ${ino} ${size} ${ctimeNs}`;
}
