// The script of the bulk thread.
import { workerData } from 'node:worker_threads';
import { systemClock, systemRandom } from '@quarry/runtime';
import { runBulkThread } from './bulk-thread.ts';
import type { BulkThreadStart } from './bulk-thread.ts';

const start = workerData as BulkThreadStart;
// Ends only this thread, with all its sockets.
start.port.once('close', () => process.exit());
await runBulkThread({ clock: systemClock, random: systemRandom }, start);
