// Calls `DiskWriter.place` for one disk, and kills itself before the n-th step that modifies files. Arguments:
// instances_path, the snapshot's raw file, n.
import { truncateSync } from 'node:fs';
import fs from 'node:fs/promises';
import { flushCompileCache, syncBuiltinESMExports } from 'node:module';

const [path = '', source = '', last = ''] = process.argv.slice(2);
let steps = -Infinity;

function step(): void {
  if (steps === Number(last)) process.kill(process.pid, 'SIGKILL');
  steps += 1;
}

const functions = fs as unknown as Record<string, (...args: readonly unknown[]) => unknown>;
for (const name of ['link', 'rename', 'rm', 'writeFile']) {
  const usual = functions[name];
  functions[name] = (...args) => {
    step();
    return usual?.(...args);
  };
}
syncBuiltinESMExports();

const { openDiskWriter } = await import('../../src/writer/open-disk-writer.ts');
const { readNovaConfig } = await import('../../src/writer/nova-config.ts');
const { placementOf, writerDeps, snapshot } = await import('../support/nova-host.ts');
const nova = await readNovaConfig({ files: [], overrides: [`instances_path=${path}`] });
const writer = openDiskWriter(nova, writerDeps);

const { baseFilesOf } = await import('../../src/writer/instance-files.ts');
const placement = await placementOf(nova, await fs.readFile(source));
flushCompileCache(); // this process is killed, so it cannot flush on exit
steps = 0;
await writer.place(placement, { onBuilt: () => truncateSync(baseFilesOf(nova, snapshot).part) });
await writer.close();
