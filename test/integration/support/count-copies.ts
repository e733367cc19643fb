// Preload with `node --import`. Counts the bytes that the main thread copies between buffers. On each SIGUSR2, prints
// `copied REPORT BYTES`, where REPORT is a sequence number.
import { isMainThread } from 'node:worker_threads';

type Method = (this: Uint8Array, ...args: unknown[]) => unknown;

let copiedBytes = 0;
let reports = 0;

/** Wraps a method to count its copies. `bytesOf` receives the first argument and the result of each call. */
function countCalls(owner: object, name: string, bytesOf: (first: unknown, result: unknown) => number): void {
  const original = Reflect.get(owner, name) as Method;
  const counting: Method = function (...args) {
    const result = original.apply(this, args);
    copiedBytes += bytesOf(args[0], result);
    return result;
  };
  Reflect.set(owner, name, counting);
}

function lengthOf(value: unknown): number {
  return value instanceof Uint8Array ? value.length : 0;
}

if (isMainThread) {
  countCalls(Uint8Array.prototype, 'set', lengthOf);
  countCalls(Uint8Array.prototype, 'slice', (_, copy) => lengthOf(copy));
  countCalls(Buffer.prototype, 'fill', lengthOf);
  countCalls(Buffer.prototype, 'copy', (_, bytes) => Number(bytes));
  countCalls(Buffer, 'from', lengthOf);
  countCalls(Buffer, 'concat', (_, copy) => lengthOf(copy));
  process.on('SIGUSR2', () => {
    reports += 1;
    console.log(`copied ${reports} ${copiedBytes}`);
  });
}
