/**
 * qcow2: `readGuestRuns` finds the guest's data from the tables of an uncompressed image, and `openClusters` reads
 * single clusters of a compressed one. `encodeDisk` makes a disk that holds only the clusters that differ from its
 * backing file.
 */
export { encodeDisk } from './encode-disk.ts';
export type { EncodedDisk, OverlayDisk } from './encode-disk.ts';
export { CLUSTER_BYTES, Qcow2Error } from './format.ts';
export { readGuestRuns } from './guest-runs.ts';
export type { GuestRun, Qcow2File } from './guest-runs.ts';
export { openClusters } from './read-clusters.ts';
