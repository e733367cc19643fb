/** Finds the Node.js binary to put into the packages. */
import { existsSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

export interface Runtime {
  /** Contains `bin/node` and `LICENSE`. */
  readonly directory: string;
  /** `official`: an unpacked archive from the Node.js project. `npm`: a third party's copy of such an archive. */
  readonly source: 'official' | 'npm';
}

/** The properties of a running Node.js that show how it was built. */
export type NodeBuild = Pick<NodeJS.Process, 'execPath'> & { readonly config: { readonly variables: object } };

export const NPM_PACKAGE: string = `node-linux-${process.arch}`;

/**
 * Returns the running Node.js if it is an official build, and otherwise the copy in the node_modules of `root`.
 * @throws Error if neither is available
 */
export function findRuntime(root: string, build: NodeBuild = process): Runtime {
  if (process.platform !== 'linux') throw new Error('Packages can only be built on Linux.');
  if (isOfficial(build)) return { directory: dirname(dirname(build.execPath)), source: 'official' };
  const directory = join(root, 'node_modules', NPM_PACKAGE);
  if (existsSync(directory)) return { directory, source: 'npm' };
  throw new Error(`Building a package requires an official build of Node.js 26, or the npm package ${NPM_PACKAGE}.`);
}

/**
 * Recognizes the layout of an official archive. Distributions and conda-forge link against their own libraries, so
 * their builds would not run on other hosts, and the npm copy adds a package.json. This prevents mistakes, but it does
 * not authenticate the binary. The release workflow does that.
 */
function isOfficial({ execPath, config }: NodeBuild): boolean {
  const directory = dirname(dirname(execPath));
  const usesSharedLibraries = Object.entries(config.variables).some(
    ([name, value]) => name.startsWith('node_shared') && value === true,
  );
  const license = join(directory, 'LICENSE');
  const hasNodeLicense = existsSync(license) && readFileSync(license, 'utf8').startsWith('Node.js');
  return !usesSharedLibraries && hasNodeLicense && !existsSync(join(directory, 'package.json'));
}

/** Explains why a package with the npm copy is only suitable for trials, and how to avoid it. */
export const NPM_RUNTIME_WARNING: string = `the package contains Node.js from the npm package ${NPM_PACKAGE}, which a third party publishes, and Quarry's services run it, partly as root.
For production, unpack the official Node.js archive of the version in .node-version, and put its bin directory first in PATH.`;
