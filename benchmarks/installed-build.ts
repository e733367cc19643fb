import { join } from 'node:path';
import { makeDaemonBundle, type ClusterOptions } from '@quarry/rig';
import type { BenchOptions } from './bench.ts';

export type Build = ClusterOptions & { readonly script: string };

/** Builds the bundle, and returns the options of a cluster that runs it with the settings of the systemd units. */
export async function installedBuild({
  directory,
  signal,
}: Pick<BenchOptions, 'directory' | 'signal'>): Promise<Build> {
  return { script: await makeDaemonBundle(join(directory, 'dist'), { signal }), asInstalled: true, directory, signal };
}

/** For benchmarks in which a background conversion would skew the measurements. */
export const NO_RAW_IMAGES = '--raw-images=false';
