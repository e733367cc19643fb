/** Finds duplicate data in images for `quarry scan` and `quarry compact`. See ../README.md. */
export { compactDirectory, type CompactReport } from './compact/compact-directory.ts';
export type { RawConverter, ScanSource } from './scan/read-chunks.ts';
export { scanImages, type ScanPlan } from './scan/scan-images.ts';
export type { ScannedImage, ScanReport } from './scan/scan-report.ts';
