/** Finds duplicate data in images for `quarry scan` and `quarry compact`. See ../README.md. */
export { compactDirectory, type CompactReport } from './compact/compact-directory.ts';
export { estimateStorm, type StormCase, type StormEstimate, type StormPlan } from './scan/estimate-storm.ts';
export { scanImages, type ScanDeps, type ScanSource } from './scan/scan-images.ts';
export type { ScanReport } from './scan/scan-tally.ts';
