// Runs one task on a worker thread, prints the result and exits.
import { Worker } from 'node:worker_threads';
import { createThreadPool } from '../../src/thread-pool.ts';

const pool = createThreadPool({
  start: () => new Worker(new URL('./any-thread.ts', import.meta.url)),
  maxThreads: 1,
  diedError: () => new Error('died'),
});
console.log(await pool.run({ say: 'done' }));
