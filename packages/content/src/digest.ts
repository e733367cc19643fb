import { createRequire } from 'node:module';

/** A BLAKE3 implementation. `portable` is about ten times slower than `native`. */
export interface DigestBackend {
  readonly kind: 'native' | 'portable';
  /** Package name and version. */
  readonly name: string;
  /**
   * Returns the 32-byte BLAKE3 digest of `bytes`. This is a one-shot call, because reusable hasher objects measured
   * 2.5x slower.
   */
  readonly digest: (bytes: Uint8Array) => Uint8Array;
}

const require = createRequire(import.meta.url);

/** @throws the module loader's error if the native package has no binary for this platform */
export function loadNativeDigest(): DigestBackend {
  const { blake3 } = require('@napi-rs/blake-hash') as { blake3: (bytes: Uint8Array) => Buffer };
  return { kind: 'native', name: packageName('@napi-rs/blake-hash'), digest: blake3 };
}

/**
 * Loads the `blake3` package. It dates from 2021 and is used only on platforms for which the native package has no
 * binary.
 */
export function loadPortableDigest(): DigestBackend {
  const { hash } = require('blake3') as { hash: (bytes: Uint8Array) => Buffer };
  return { kind: 'portable', name: packageName('blake3'), digest: hash };
}

/** The backend in use, selected when this module is loaded. */
export const digestBackend: DigestBackend = loadBest();

export function digestOf(bytes: Uint8Array): Uint8Array {
  return digestBackend.digest(bytes);
}

/** Returns the digest as 64 lowercase hex digits. */
export function digestHex(bytes: Uint8Array): string {
  return Buffer.from(digestOf(bytes)).toString('hex');
}

export function digestEquals(a: Uint8Array, b: Uint8Array): boolean {
  return Buffer.compare(a, b) === 0;
}

function loadBest(): DigestBackend {
  try {
    return loadNativeDigest();
  } catch {
    return loadPortableDigest(); // no prebuilt binary for this platform; slower, but same digests
  }
}

function packageName(name: string): string {
  const { version } = require(`${name}/package.json`) as { version: string };
  return `${name} ${version}`;
}
