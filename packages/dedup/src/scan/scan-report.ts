import { sumBy } from '@quarry/runtime';
import { scenarioImagesOf, type ScenarioImage } from './scenario-images.ts';

export interface ScanFailure {
  readonly image: string;
  readonly code: string;
  readonly message: string;
}

/** An image that was read completely. */
export interface ScannedImage {
  readonly image: string;
  readonly name: string;
  readonly role: 'public base' | 'private base' | 'snapshot';
  /** The base image of a snapshot. Null for a base image, or if the snapshot's base image was not read. */
  readonly base: string | null;
  /** The size of the image's file. */
  readonly imageBytes: number;
  /** The cache space for one replica of a snapshot, or the space that a base image adds to the preceding public ones. */
  readonly storedBytes: number;
  /** The data on the image's disk that is stored as part of a base image instead. */
  readonly sharedBytes: number;
  /** Why the image could not be converted to raw, or null. Its file was then compared as it is. */
  readonly conversionProblem: string | null;
  /** Whether the image is a truncated or corrupt qcow2 file, which makes the estimate unreliable. */
  readonly isTruncated: boolean;
}

interface ScanSummary {
  /** The inputs of the formula in docs/sizing.md. */
  readonly sizing: {
    /** The number of snapshots found, including those that were not read. */
    readonly snapshots: number;
    /** The average size of one replica. */
    readonly deltaBytes: number;
    /** The standard error of `deltaBytes`: 0 if all snapshots were read, and null for a sample of one. */
    readonly deltaErrorBytes: number | null;
    /** The total size of the base images, uncompressed and without zeros or duplicate chunks. */
    readonly baseImageBytes: number;
  };
  readonly scenario: { readonly images: readonly ScenarioImage[] };
  /** Whether an image could not be converted, or a snapshot could not be compared with its base image. */
  readonly isTooHigh: boolean;
}

/** The result of a scan, and the output of `quarry scan --json`. */
export interface ScanReport extends ScanSummary {
  /** The base images, followed by the snapshots. */
  readonly images: readonly ScannedImage[];
  /** The images that could not be read. */
  readonly failures: readonly ScanFailure[];
  readonly seconds: number;
}

/** `images` must include at least one snapshot. Its snapshots are a random sample of `snapshotCount`. */
export function summarize(images: readonly ScannedImage[], snapshotCount: number): ScanSummary {
  const snapshots = images.filter(({ role }) => role === 'snapshot');
  const bases = images.filter(({ role }) => role !== 'snapshot');
  const deltas = snapshots.map(({ storedBytes }) => storedBytes);
  const sizing = {
    snapshots: snapshotCount,
    deltaBytes: Math.round(meanOf(deltas)),
    deltaErrorBytes: standardErrorOf(deltas, snapshotCount),
    baseImageBytes: sumBy(bases, ({ storedBytes }) => storedBytes),
  };
  const sharedBytes = meanOf(snapshots.map((snapshot) => snapshot.sharedBytes));
  const fileBytes = meanOf(snapshots.map(({ imageBytes }) => imageBytes));
  return {
    sizing,
    scenario: { images: scenarioImagesOf({ ...sizing, baseImages: bases.length, sharedBytes, fileBytes }) },
    isTooHigh:
      images.some(({ conversionProblem }) => conversionProblem !== null) || snapshots.some(({ base }) => !base),
  };
}

/** The standard error of the mean for sampling without replacement. */
function standardErrorOf(sample: readonly number[], population: number): number | null {
  const { length } = sample;
  if (length === population) return 0;
  if (length === 1) return null;
  const mean = meanOf(sample);
  const variance = sumBy(sample, (value) => (value - mean) ** 2) / (length - 1);
  return Math.round(Math.sqrt((variance / length) * (1 - length / population)));
}

function meanOf(values: readonly number[]): number {
  return sumBy(values, (value) => value) / values.length;
}
