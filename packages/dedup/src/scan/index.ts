/** `quarry scan`: hashes the chunks of images, counts the equal ones, and estimates a storm. It writes nothing. */
export { scanImages, type ScanDeps, type ScanSource } from './scan-images.ts';
export { estimateStorm, type StormCase, type StormEstimate, type StormPlan } from './estimate-storm.ts';
export type { ScanReport } from './scan-tally.ts';
