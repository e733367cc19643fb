import process from 'node:process';
import { getEnvironmentData, isMainThread, setEnvironmentData } from 'node:worker_threads';

const KEY = 'quarry has started misbehaving';
const misbehavior = process.env.QUARRY_MISBEHAVIOR;

// Only the main thread receives signals, so it shares a flag with the worker threads that it starts later.
if (isMainThread) setEnvironmentData(KEY, new Int32Array(new SharedArrayBuffer(4)));
const hasStarted = getEnvironmentData(KEY) as Int32Array;

// The node behaves correctly until the harness sends this signal.
if (isMainThread) process.on('SIGUSR2', () => Atomics.store(hasStarted, 0, 1));

export function isMisbehaving(how: 'badChunks' | 'falseHaves' | 'silent'): boolean {
  return misbehavior === how && Atomics.load(hasStarted, 0) === 1;
}
