/** `npm run image`: builds the container image with podman, or else with Docker. */
import { execFileSync, spawnSync } from 'node:child_process';
import { copyFileSync, cpSync, mkdtempDisposableSync, renameSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { makeDeb } from './main.ts';
import { root } from './stage-files.ts';

const USAGE = `Usage: npm run image -- [OPTION...]

  --tag NAME       name of the image (localhost/quarry)
  --base IMAGE     an image of Debian or Ubuntu (debian:13-slim)
  --package FILE   install this .deb, instead of one that is built from this checkout`;

const options = {
  tag: { type: 'string', default: 'localhost/quarry' },
  base: { type: 'string' },
  package: { type: 'string' },
} as const;

function readOptions() {
  try {
    return parseArgs({ options }).values;
  } catch {
    return refuse(USAGE); // also for --help
  }
}

function refuse(message: string): never {
  console.error(message);
  return process.exit(2);
}

const { tag, base, package: given } = readOptions();
const engine =
  ['podman', 'docker'].find((name) => spawnSync(name, ['--version']).status === 0) ??
  refuse('The image needs podman or docker, and neither is installed.');
using context = mkdtempDisposableSync(join(tmpdir(), 'quarry-image-'));
const deb = join(context.path, 'quarry.deb');
cpSync(join(root, 'deploy/container'), context.path, { recursive: true });
if (given === undefined) renameSync(await makeDeb(context.path, { isSmall: false }), deb);
else copyFileSync(given, deb);
const ofBase = base === undefined ? [] : ['--build-arg', `BASE=${base}`];
const file = join(context.path, 'Containerfile');
execFileSync(engine, ['build', '--network', 'host', '--file', file, '--tag', tag, ...ofBase, context.path], {
  stdio: ['ignore', 'inherit', 'inherit'],
});
