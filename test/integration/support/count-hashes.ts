// Preload with `node --import`. Counts the bytes that a process hashes, and prints `hashed REPORT TOTAL SHA512 MAIN` on
// each SIGUSR2. REPORT is a sequence number. TOTAL and SHA512 are summed over all threads. MAIN counts only main-thread
// inputs that are large enough to be image data.
import crypto from 'node:crypto';
import { createRequire, syncBuiltinESMExports } from 'node:module';
import { getEnvironmentData, isMainThread, setEnvironmentData } from 'node:worker_threads';

type Hasher = (data: string | Uint8Array, ...rest: unknown[]) => unknown;

const FIELDS = { total: 0, sha512: 1, main: 2 };
/** The chunk size of a disk image. Messages are smaller than this, as is the descriptor of a pack of up to 100 MiB. */
const CHUNK_BYTES = 65_536;

if (isMainThread) setEnvironmentData('hashedBytes', new BigInt64Array(new SharedArrayBuffer(24)));
const sums = getEnvironmentData('hashedBytes') as BigInt64Array;
const sha512Hashes = new WeakSet<object>();

function countCalls<Name extends string>(owner: Record<Name, Hasher>, name: Name): void {
  const original = owner[name];
  owner[name] = function (this: object, data, ...rest) {
    const bytes = BigInt(data.length);
    Atomics.add(sums, FIELDS.total, bytes);
    if (sha512Hashes.has(this)) Atomics.add(sums, FIELDS.sha512, bytes);
    if (isMainThread && bytes >= CHUNK_BYTES) Atomics.add(sums, FIELDS.main, bytes);
    return original.call(this, data, ...rest);
  };
}

const { createHash } = crypto;
crypto.createHash = (algorithm, options) => {
  const hash = createHash(algorithm, options);
  if (algorithm === 'sha512') sha512Hashes.add(hash);
  return hash;
};
syncBuiltinESMExports();

const requireAsProduct = createRequire(import.meta.resolve('../../../packages/content/package.json'));
countCalls(requireAsProduct('@napi-rs/blake-hash'), 'blake3');
countCalls(Object.getPrototypeOf(createHash('sha512')), 'update');

let reports = 0;
process.on('SIGUSR2', () => {
  reports += 1;
  console.log(`hashed ${reports} ${sums.join(' ')}`);
});
