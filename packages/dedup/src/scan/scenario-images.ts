/** An `[[images]]` table of a scenario file (docs/load-harness.md). */
export type ScenarioImage = {
  readonly name: string;
  readonly count: number;
  readonly size: string;
  /** Set only if it differs considerably from `size`, because of compression or zeros. */
  readonly fileSize?: string;
  readonly base?: string;
  readonly common?: string;
  readonly state?: 'shelved';
};

interface Measured {
  readonly baseImages: number;
  /** The total for all base images. */
  readonly baseImageBytes: number;
  readonly snapshots: number;
  /** The average data per snapshot that its replica stores. */
  readonly deltaBytes: number;
  /** The average data per snapshot that it shares with base images. */
  readonly sharedBytes: number;
  /** The average size of a snapshot's file. */
  readonly fileBytes: number;
}

const KIB = 2 ** 10;
const MIB = 2 ** 20;
/** A scenario rejects smaller images. */
const MIN_SCENARIO_BYTES = 64 * KIB;
const SIGNIFICANT_FRACTION = 0.05;

/**
 * Describes the average base image and the average snapshot. After rounding, `size` × (1 − `common`) is within 1% of
 * the delta, and `size` × `common` does not exceed the base image's size.
 */
export function scenarioImagesOf(measured: Measured): ScenarioImage[] {
  const { baseImages, baseImageBytes, snapshots, deltaBytes, sharedBytes, fileBytes } = measured;
  const size = roundUp(deltaBytes + sharedBytes);
  const differs = Math.abs(fileBytes - size.bytes) > SIGNIFICANT_FRACTION * fileBytes;
  const snapshot = {
    name: 'snapshot',
    count: snapshots,
    size: size.text,
    ...(differs && { fileSize: roundUp(fileBytes).text }),
  };
  if (sharedBytes === 0) return [{ ...snapshot, state: 'shelved' }];
  const percent = commonPercentOf(deltaBytes / size.bytes);
  // The snapshots may use larger base images than the average. The extra byte absorbs floating-point errors.
  const baseSize = roundUp(Math.max(baseImageBytes / baseImages, (size.bytes * percent) / 100 + 1));
  return [
    { name: 'base', count: baseImages, size: baseSize.text },
    { ...snapshot, base: 'base', common: `${percent}%`, state: 'shelved' },
  ];
}

function roundUp(bytes: number): { readonly bytes: number; readonly text: string } {
  const unitBytes = bytes < 100 * MIB ? KIB : MIB;
  const units = Math.ceil(Math.max(MIN_SCENARIO_BYTES, bytes) / unitBytes);
  return { bytes: units * unitBytes, text: `${units}${unitBytes === KIB ? 'KiB' : 'MiB'}` };
}

/** Keeps enough decimals for three significant digits of the changed fraction, which can be tiny. */
function commonPercentOf(changed: number): number {
  const decimals = changed === 0 ? 0 : Math.max(1, -Math.floor(Math.log10(changed)));
  return Number((100 * (1 - changed)).toFixed(decimals));
}
