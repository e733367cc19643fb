import type { LazyFileSummary } from '@quarry/files';
import type { LazyReaders } from '@quarry/files/protocol';
import { counted } from '@quarry/runtime';
import { progressBar } from './terminal.ts';

/** Describes incomplete lazy files for `quarry status` and `quarry drain`. */
export function lazyFileLines(files: readonly LazyFileSummary[]): string[] {
  return files.flatMap(({ name, doneBytes, totalBytes, instances, problem }) => [
    `${name} ${progressBar(doneBytes, totalBytes, 20)}`,
    ...(instances.length === 0
      ? []
      : [`the cluster is still needed by ${counted(instances.length, 'instance')}: ${instances.join(', ')}`]),
    ...(problem === null ? [] : [`stalled: ${problem}`]),
  ]);
}

/** Lists the guests and processes that are reading through the FUSE server. */
export function lazyReaderLines({ open }: LazyReaders): string[] {
  return open.map((reader) => `${reader} reads through Quarry until it is stopped or migrated`);
}

export function lazyHostLines(hosts: readonly string[]): string[] {
  return hosts.length === 0 ? [] : [`lazy files on these hosts depend on this seeder: ${hosts.join(', ')}`];
}
