// Closes pools while their only thread is starting, and prints a line when done. Nothing else keeps this process alive.
import { Worker } from 'node:worker_threads';
import { createThreadPool } from '../../src/thread-pool.ts';

const ROUNDS = 20;
for (let round = 0; round < ROUNDS; round += 1) {
  let worker: Worker | undefined;
  const pool = createThreadPool({
    start: () => (worker = new Worker(new URL('./any-thread.ts', import.meta.url))),
    maxThreads: 1,
    diedError: () => new Error('died'),
  });
  void pool.warmUp();
  // Resume before the pool receives "ready" and unrefs the thread.
  await new Promise<void>((resolve) => worker?.prependOnceListener('message', () => resolve()));
  await pool.close();
}
console.log('closed');
