// `npm run release` writes the deb, the rpm, the wheel, an SBOM and SHA256SUMS into deploy/dist/, or into the given directory.
import { execFileSync, spawnSync } from 'node:child_process';
import { basename, dirname, join, relative, resolve } from 'node:path';
import { makeDeb, makeRpm } from './main.ts';
import { SBOM_PATH, sha256 } from './sbom.ts';
import { root, write } from './stage-files.ts';
import { makeWheel } from './wheel.ts';

/** Writes the SBOM, the wheel and SHA256SUMS beside the packages, which are in one directory. Returns all five paths. */
export function completeRelease(deb: string, rpm: string): readonly string[] {
  const sbom = deb.replace(/[.]deb$/, '.cdx.json');
  write(sbom, execFileSync('sh', ['-c', 'dpkg-deb --fsys-tarfile "$0" | tar -xO "$1"', deb, `./${SBOM_PATH}`]));
  const files = [deb, rpm, sbom, makeWheel(dirname(deb))];
  const sums = join(dirname(deb), 'SHA256SUMS');
  write(sums, files.map((file) => `${sha256(file)}  ${basename(file)}\n`).join(''));
  return [...files, sums];
}

if (import.meta.main) {
  const missing = ['dpkg-deb', 'rpmbuild', 'strip'].filter((name) => spawnSync(name, ['--version']).error);
  if (spawnSync('/usr/bin/python3', ['-c', 'import setuptools, wheel']).status !== 0) missing.push('python3-wheel');
  if (missing.length > 0) {
    console.error(
      `A release needs ${missing.join(', ')}. On Debian or Ubuntu: apt install rpm binutils python3-setuptools python3-wheel`,
    );
    process.exit(1);
  }
  const directory = resolve(process.argv[2] ?? join(root, 'deploy/dist'));
  for (const file of completeRelease(await makeDeb(directory), await makeRpm(directory)))
    console.log(relative(process.cwd(), file));
}
