import type { LazyFileSummary } from '@quarry/files';
import { counted } from '@quarry/runtime';
import { progressBar } from '../cli/terminal.ts';

/** Describes incomplete lazy files, for `status` and `drain`. */
export function lazyFileLines(files: readonly LazyFileSummary[]): string[] {
  return files.flatMap(({ name, doneBytes, totalBytes, instances, problem }) => [
    `${name} ${progressBar(doneBytes, totalBytes, 20)}`,
    ...(instances.length === 0
      ? []
      : [`the cluster is still needed by ${counted(instances.length, 'instance')}: ${instances.join(', ')}`]),
    ...(problem === null ? [] : [`does not continue: ${problem}`]),
  ]);
}
