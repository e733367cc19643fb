/** `npm run release`: builds all release artifacts. */
import { execFileSync, spawnSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import { basename, dirname, join, relative, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { buildImage, findEngine } from './build-image.ts';
import { makePackages } from './main.ts';
import { checkRuntime } from './runtime.ts';
import { SBOM_PATH, sha256 } from './sbom.ts';
import { root, write } from './stage-files.ts';
import { makeWheel } from './wheel.ts';

const USAGE = `Usage: npm run release -- [OPTION...] [DIRECTORY]

Builds the deb, the rpm, the Nova weigher wheel, an SBOM and SHA256SUMS in DIRECTORY (default: deploy/dist).
The packages contain the Node.js that runs npm, which must be an official build.

  --image-base IMAGE        also build the container image from this Debian or Ubuntu image (requires podman or Docker)
  --allow-unofficial-node   accept any self-contained Node.js binary; only for local trials`;

/**
 * Writes the SBOM, the wheel and SHA256SUMS next to the packages, which must all be in the same directory. Returns the
 * paths of all release artifacts.
 */
export function completeRelease(deb: string, ...otherPackages: readonly string[]): readonly string[] {
  const sbom = deb.replace(/[.]deb$/, '.cdx.json');
  write(sbom, execFileSync('sh', ['-c', 'dpkg-deb --fsys-tarfile "$0" | tar -xO "$1"', deb, `./${SBOM_PATH}`]));
  const files = [deb, ...otherPackages, sbom, makeWheel(dirname(deb))];
  const sums = join(dirname(deb), 'SHA256SUMS');
  write(sums, files.map((file) => `${sha256(file)}  ${basename(file)}\n`).join(''));
  return [...files, sums];
}

/** Builds the container image and saves it as a compressed archive next to the .deb. Returns the archive's path. */
function saveImage(engine: string, deb: string, base: string): string {
  const tag = 'localhost/quarry';
  const archive = deb.replace(/[.]deb$/, '.image.tar');
  buildImage(engine, deb, tag, base);
  rmSync(archive, { force: true });
  execFileSync(engine, ['save', '--output', archive, tag], { stdio: ['ignore', 'ignore', 'inherit'] });
  execFileSync('gzip', ['--force', '--no-name', archive]);
  return `${archive}.gz`;
}

function readArguments() {
  try {
    return parseArgs({
      options: { 'image-base': { type: 'string' }, 'allow-unofficial-node': { type: 'boolean' } },
      allowPositionals: true,
    });
  } catch {
    console.error(USAGE); // --help is also handled here
    return process.exit(2);
  }
}

if (import.meta.main) {
  const { values, positionals } = readArguments();
  checkRuntime({ mustBeOfficial: !values['allow-unofficial-node'] });
  const base = values['image-base'];
  const image = base === undefined ? undefined : { base, engine: findEngine() };
  const missing = ['dpkg-deb', 'rpmbuild', 'strip'].filter((name) => spawnSync(name, ['--version']).error);
  if (spawnSync('/usr/bin/python3', ['-c', 'import setuptools, wheel']).status !== 0) missing.push('python3-wheel');
  if (missing.length > 0) {
    console.error(
      `Building a release requires ${missing.join(', ')}. On Debian or Ubuntu: apt install rpm binutils python3-setuptools python3-wheel`,
    );
    process.exit(1);
  }
  const directory = resolve(positionals[0] ?? join(root, 'deploy/dist'));
  const [deb, rpm] = await makePackages(directory, ['deb', 'rpm']);
  const archives = image ? [saveImage(image.engine, deb, image.base)] : [];
  for (const file of completeRelease(deb, rpm, ...archives)) console.log(relative(process.cwd(), file));
}
