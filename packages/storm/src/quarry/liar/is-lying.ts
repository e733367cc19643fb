import process from 'node:process';
import { getEnvironmentData, isMainThread, setEnvironmentData } from 'node:worker_threads';

const KEY = 'quarry has started misbehaving';
const lie = process.env.QUARRY_LIE;

// Only the main thread receives signals, so it shares a flag with the worker threads that it starts later.
if (isMainThread) setEnvironmentData(KEY, new Int32Array(new SharedArrayBuffer(4)));
const hasBegun = getEnvironmentData(KEY) as Int32Array;

// The node behaves correctly until the harness sends this signal.
if (isMainThread) process.on('SIGUSR2', () => Atomics.store(hasBegun, 0, 1));

export function isLying(how: 'badChunks' | 'falseHaves' | 'silent'): boolean {
  return lie === how && Atomics.load(hasBegun, 0) === 1;
}
