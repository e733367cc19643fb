import { readdir, stat } from 'node:fs/promises';
import { resolve } from 'node:path';
import { CliError } from './cli-error.ts';

/**
 * Resolves the paths to absolute paths.
 * @throws CliError if a path does not exist or is an empty directory
 */
export async function existingPaths(what: readonly string[]): Promise<string[]> {
  const paths = what.map((path) => resolve(path));
  for (const [i, path] of paths.entries()) {
    const found = await stat(path).catch((cause: unknown) => {
      throw new CliError(
        'CLI_BAD_ARGUMENT',
        `no such file or directory: ${what[i]}. To use an image in Glance, set --origin`,
        { cause },
      );
    });
    if (found.isDirectory() && (await readdir(path)).length === 0)
      throw new CliError('CLI_BAD_ARGUMENT', `the directory ${what[i]} is empty`);
  }
  return paths;
}
