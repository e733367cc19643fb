/**
 * qcow2: `createClusterMapper` finds the guest's data while an uncompressed image is read from front to back, and
 * `readGuestRuns` finds it from the tables alone. `encodeDisk` makes a disk that holds only the clusters that differ
 * from its backing file.
 */
export { createClusterMapper, MAX_FILE_BYTES } from './cluster-mapper.ts';
export type { ClusterMapper } from './cluster-mapper.ts';
export { encodeDisk } from './encode-disk.ts';
export type { EncodedDisk, OverlayDisk } from './encode-disk.ts';
export { CLUSTER_BYTES, Qcow2Error } from './format.ts';
export { readGuestRuns } from './guest-runs.ts';
export type { GuestRun, Qcow2File } from './guest-runs.ts';
