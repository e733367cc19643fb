// Every entry point starts here, so that an older Node.js reports its version instead of a syntax error or a missing
// export. This file and its importers must therefore parse on Node.js 12, which Ubuntu 22.04 installs.
import { runMain } from 'node:module';
import { fileURLToPath } from 'node:url';

const REQUIRED_MAJOR = 26;

/** Runs the module at a file URL as this process's main module, or exits with 1 if Node.js is too old. */
export function start(url) {
  if (Number.parseInt(process.versions.node, 10) < REQUIRED_MAJOR) {
    console.error(
      `Quarry requires Node.js ${REQUIRED_MAJOR} or later, but ${process.execPath} is version ${process.versions.node}.`,
    );
    process.exit(1);
  }
  runMain(fileURLToPath(url));
}
