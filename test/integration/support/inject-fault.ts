import { writeFile } from 'node:fs/promises';
import { pathToFileURL } from 'node:url';
import { daemonScript } from '@quarry/rig';

/** Writes a script that starts a daemon whose transfer thread first runs the code in `fault`. */
async function writeFaultyDaemon(path: string, fault: string): Promise<string> {
  const faultPath = `${path}.fault.mjs`;
  await writeFile(faultPath, fault);
  await writeFile(
    path,
    `import threads from 'node:worker_threads';
import { syncBuiltinESMExports } from 'node:module';
threads.Worker = class extends threads.Worker {
  constructor(file, options) {
    const execArgv = ['--conditions=source', '--import', ${JSON.stringify(pathToFileURL(faultPath).href)}];
    super(file, String(file).includes('transfer-worker') ? { ...options, execArgv } : options);
  }
};
syncBuiltinESMExports();
await import(${JSON.stringify(pathToFileURL(daemonScript).href)});
`,
  );
  return path;
}

/** Writes a script that runs a daemon with a slow disk. */
export function writeSlowDisk(path: string, bytesPerSecond: number): Promise<string> {
  return writeFaultyDaemon(
    path,
    `import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
const { writeSync } = fs;
fs.writeSync = (...given) => {
  const bytes = writeSync(...given);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, (1000 * bytes) / ${bytesPerSecond});
  return bytes;
};
syncBuiltinESMExports();
`,
  );
}

/** Writes a script that starts a daemon that corrupts outgoing data, even after verifying it. */
export function writeCorruptingDaemon(path: string): Promise<string> {
  return writeFaultyDaemon(
    path,
    `import { TLSSocket } from 'node:tls';
const { write } = TLSSocket.prototype;
TLSSocket.prototype.write = function (bytes, ...given) {
  if (bytes.length > 8192) bytes[4096] ^= 1;
  return write.call(this, bytes, ...given);
};
`,
  );
}
