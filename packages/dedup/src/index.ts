/**
 * dedup: finds equal blocks in images. Its two commands need no daemon.
 * - scan/ counts the equal chunks, and estimates a storm. It writes nothing. Start at `scan-images.ts`.
 * - compact/ lets Glance's files share their equal blocks. docs/storage.md is the page for operators.
 *
 * `compact/compact-files.ts` goes through each new file in windows of 64 MiB:
 * 1. A process in the sandbox (`compact-worker.ts`) hashes the blocks of the window. No other process opens an image.
 * 2. An index of fixed size (`block-index.ts`) names older files that had some of these blocks. For the other blocks,
 *    `plan-window.ts` guesses that neighbours stay neighbours.
 * 3. The worker hashes the blocks at these places. So a wrong or outdated index costs only a read.
 * 4. The kernel compares the equal runs once more, and shares them.
 */
export { compactDirectory, type CompactReport } from './compact/compact-directory.ts';
export { estimateStorm, type StormCase, type StormEstimate, type StormPlan } from './scan/estimate-storm.ts';
export { scanImages, type ScanDeps, type ScanSource } from './scan/scan-images.ts';
export type { ScanReport } from './scan/scan-tally.ts';
