// Selects the Node.js binary that runs the development commands and the installed command. Like run.mjs, this must work on Node 20.
import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { InstallError } from './install.mjs';

/** The oldest release that is tested. Later major versions are untested. */
const OLDEST = { major: 26, minor: 15 };

/** Takes a version such as `26.15.1`. */
function isSupportedNode(version) {
  const [major, minor] = version.split('.').map(Number);
  return major === OLDEST.major && minor >= OLDEST.minor;
}

/**
 * Returns the path of the system's Node if its version is supported, and otherwise that of the copy from npm, which a
 * third party repackages.
 * @throws InstallError if the system's Node is too old and there is no copy from npm
 */
export function selectNode(root, system = findSystemNode()) {
  if (isSupportedNode(system.version)) return system.path;
  // npx and local installations put the dependencies next to the package.
  const directories = [join(root, 'node_modules'), dirname(root)].filter((path) => basename(path) === 'node_modules');
  const fromNpm = directories
    .map((path) => join(path, `node-${process.platform}-${process.arch}/bin/node`))
    .find(existsSync);
  if (fromNpm) return fromNpm;
  if (Number(system.version.split('.')[0]) > OLDEST.major) return system.path;
  throw new InstallError(
    `Quarry requires Node ${OLDEST.major}.${OLDEST.minor} or newer, but this is ${system.version}.`,
    `npm has not installed a fallback for ${process.platform}-${process.arch}.`,
    process.platform === 'linux' && ['x64', 'arm64'].includes(process.arch)
      ? 'Check that npm does not omit optional dependencies (`npm config get omit`), delete node_modules and try again.'
      : `Install Node ${OLDEST.major} (see .node-version for the tested version), put it first in PATH, and try again.`,
  );
}

/** npm puts node_modules/.bin first in PATH, so this process may already be the npm copy. npm itself never is. */
function findSystemNode() {
  const path = process.env.npm_node_execpath ?? process.execPath;
  if (path === process.execPath || !existsSync(path)) return { path: process.execPath, version: process.versions.node };
  return { path, version: execFileSync(path, ['--version'], { encoding: 'utf8' }).trim().slice(1) };
}
