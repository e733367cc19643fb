/** Reads qcow2 images and writes qcow2 overlay disks. See ../README.md. */
export { encodeDisk } from './encode-disk.ts';
export type { EncodedDisk, OverlayDisk } from './encode-disk.ts';
export { CLUSTER_BYTES, Qcow2Error } from './format.ts';
export { readGuestRuns } from './guest-runs.ts';
export type { GuestRun, Qcow2File } from './guest-runs.ts';
export { openClusters } from './read-clusters.ts';
