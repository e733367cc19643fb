/** `npm run image`: builds the container image with podman, falling back to Docker. */
import { mkdtempDisposableSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { buildImage, findEngine } from './build-image.ts';
import { makePackages } from './main.ts';
import { checkRuntime } from './runtime.ts';

const USAGE = `Usage: npm run image -- [OPTION...]

  --tag NAME       image name (default: localhost/quarry)
  --base IMAGE     Debian or Ubuntu base image (default: debian:13-slim)
  --package FILE   install this .deb instead of building one from this checkout`;

const options = {
  tag: { type: 'string', default: 'localhost/quarry' },
  base: { type: 'string' },
  package: { type: 'string' },
} as const;

function readOptions() {
  try {
    return parseArgs({ options }).values;
  } catch {
    console.error(USAGE); // --help is also handled here
    return process.exit(2);
  }
}

const { tag, base, package: given } = readOptions();
const engine = findEngine();
if (given === undefined) checkRuntime();
using directory = mkdtempDisposableSync(join(tmpdir(), 'quarry-deb-'));
buildImage(engine, given ?? (await makePackages(directory.path, ['deb'], { isCompressed: false }))[0], tag, base);
