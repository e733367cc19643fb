import { lstatSync, mkdirSync, readlinkSync, rmSync } from 'node:fs';
import { basename, join } from 'node:path';

/**
 * Works around a fault in `npm install --global GIT_URL`. npm prepares its temporary clone with a second `npm install`,
 * which inherits `--global` and so replaces the installation's directory with a link to the clone. npm would then unpack
 * the package through that link and delete it with the clone.
 *
 * The same fault would lose dependencies that npm unpacks meanwhile. package.json therefore has `bundleDependencies`,
 * which makes npm unpack this package before any other.
 */
export function undoGlobalLink(root: string): void {
  const { npm_config_global_prefix: prefix, _PACOTE_NO_PREPARE_: isSecondNpm } = process.env;
  if (prefix === undefined || isSecondNpm || !root.includes('/_cacache/tmp/git-clone')) return;
  const installed = join(prefix, 'lib/node_modules/quarry');
  if (lstatSync(installed, { throwIfNoEntry: false })?.isSymbolicLink() !== true) return;
  if (basename(readlinkSync(installed)) !== basename(root)) return;
  rmSync(installed);
  mkdirSync(installed);
}
