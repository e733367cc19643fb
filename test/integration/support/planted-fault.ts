import { writeFile } from 'node:fs/promises';
import { pathToFileURL } from 'node:url';
import { daemonScript, mainScript } from './cluster.ts';

/** Writes a script that runs a daemon with a slow disk: each large write takes `ms`. */
export async function writeSlowDisk(path: string, ms: number): Promise<string> {
  await writeFile(
    path,
    `import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
const { write } = fs;
fs.write = (fd, bytes, ...given) => {
  if (bytes.byteLength < 65536) write(fd, bytes, ...given);
  else setTimeout(() => write(fd, bytes, ...given), ${ms});
};
syncBuiltinESMExports();
await import(${JSON.stringify(pathToFileURL(daemonScript).href)});
`,
  );
  return path;
}

/** Writes a script that runs a daemon which sends wrong bytes. */
export async function writeLiar(path: string): Promise<string> {
  await writeFile(
    path,
    `import { registerHooks } from 'node:module';
registerHooks({
  load(url, context, next) {
    const loaded = next(url, context);
    if (!url.endsWith('/swarm/src/transfer/read-for-sending.ts')) return loaded;
    const source = String(loaded.source).replace('export async function readForSending', 'async function readHonestly');
    if (!source.includes('readHonestly')) throw new Error('readForSending is not where it was');
    return {
      ...loaded,
      source: source + \`
export async function readForSending(...given) {
  const piece = await readHonestly(...given);
  if (piece) for (let at = 0; at < piece.bytes.length; at += 65536) piece.bytes[at] ^= 1;
  return piece;
}\`,
    };
  },
});
await import(${JSON.stringify(pathToFileURL(mainScript).href)});
`,
  );
  return path;
}
