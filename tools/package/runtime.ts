/** Describes the running Node.js, which is the one that the packages contain. */
import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

export interface Runtime {
  readonly binary: string;
  /** The text of the LICENSE file that Node.js's archives have beside `bin`. */
  readonly license: string | undefined;
  /**
   * Whether the installation has the layout of an official archive. This prevents mistakes, but it does not
   * authenticate the binary. The release workflow does that.
   */
  readonly isOfficial: boolean;
}

/** The properties of a running Node.js that show how it was built. */
export type NodeBuild = Pick<NodeJS.Process, 'execPath'> & { readonly config: { readonly variables: object } };

export const USE_OFFICIAL_ARCHIVE =
  'Unpack the official Node.js archive of the version in .node-version, and put its bin directory first in PATH.';

/** @throws Error if the binary would not run on other hosts, as with the builds of distributions and conda-forge */
export function findRuntime({ execPath, config }: NodeBuild = process): Runtime {
  if (process.platform !== 'linux') throw new Error('Packages can only be built on Linux.');
  if (Object.entries(config.variables).some(([name, value]) => name.startsWith('node_shared') && value === true))
    throw new Error(
      `Cannot package ${execPath}, because it needs shared libraries that other hosts may lack. ${USE_OFFICIAL_ARCHIVE}`,
    );
  const directory = dirname(dirname(execPath));
  const path = join(directory, 'LICENSE');
  const text = existsSync(path) ? readFileSync(path, 'utf8') : '';
  const license = text.startsWith('Node.js') ? text : undefined;
  // Third parties publish the archive on npm, with a package.json added.
  const isOfficial = license !== undefined && !existsSync(join(directory, 'package.json'));
  return { binary: execPath, license, isOfficial };
}

/** For commands: exits if this Node.js cannot be packaged, and otherwise warns or exits if it is not an official one. */
export function checkRuntime({ mustBeOfficial = false } = {}): void {
  try {
    const { binary, isOfficial } = findRuntime();
    if (isOfficial) return;
    const problem = `${binary} is not part of an official Node.js archive`;
    if (mustBeOfficial)
      throw new Error(
        `Cannot build a release, because ${problem}.\n${USE_OFFICIAL_ARCHIVE} For a local trial, add --allow-unofficial-node.`,
      );
    console.error(
      `Warning: use this build only for trials. Its services run partly as root, and ${problem}.\n${USE_OFFICIAL_ARCHIVE}`,
    );
  } catch (error) {
    console.error((error as Error).message);
    process.exit(1);
  }
}
