// The script of the bulk thread. It ends when the main thread closes the port.
import { workerData } from 'node:worker_threads';
import { systemClock, systemRandom } from '@quarry/runtime';
import { runBulkThread } from './bulk-thread.ts';
import type { BulkThreadStart } from './bulk-thread.ts';

await runBulkThread({ clock: systemClock, random: systemRandom }, workerData as BulkThreadStart);
