// For `node --import`: counts the bytes that all threads of a process hash, and prints the sum after each SIGUSR2.
import { createHash } from 'node:crypto';
import { createRequire } from 'node:module';
import { getEnvironmentData, isMainThread, setEnvironmentData } from 'node:worker_threads';

type Hasher = (data: string | Uint8Array, ...rest: unknown[]) => unknown;

if (isMainThread) setEnvironmentData('hashedBytes', new BigInt64Array(new SharedArrayBuffer(8)));
const sum = getEnvironmentData('hashedBytes') as BigInt64Array;

function countCalls<Name extends string>(owner: Record<Name, Hasher>, name: Name): void {
  const original = owner[name];
  owner[name] = function (this: unknown, data, ...rest) {
    Atomics.add(sum, 0, BigInt(data.length));
    return original.call(this, data, ...rest);
  };
}

const requireAsProduct = createRequire(import.meta.resolve('../../../packages/content/package.json'));
countCalls(requireAsProduct('@napi-rs/blake-hash'), 'blake3');
countCalls(Object.getPrototypeOf(createHash('sha512')), 'update');

let reports = 0;
process.on('SIGUSR2', () => {
  reports += 1;
  console.log(`hashed ${reports} ${Atomics.load(sum, 0)}`);
});
