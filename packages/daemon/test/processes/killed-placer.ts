// Places one disk, and is killed before the n-th step that changes files.
// Arguments: instances_path, the file of the snapshot, n.
import { truncateSync } from 'node:fs';
import fs from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { silentLogger, systemClock } from '@quarry/runtime';

const [path = '', source = '', last = ''] = process.argv.slice(2);
let steps = 0;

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

const { openPlacer } = await import('../../src/features/unshelve/placer/open-placer.ts');
const { readNovaConfig } = await import('../../src/features/unshelve/placer/nova-config.ts');
const nova = await readNovaConfig({ files: [], overrides: [`instances_path=${path}`] });
const placer = openPlacer(nova, { clock: systemClock, logger: silentLogger });

const { baseFilesOf } = await import('../../src/features/unshelve/placer/instance-files.ts');
const { bytesOf, placementOf, snapshot } = await import('../features/unshelve/nova-host.ts');
const file = await fs.readFile(source);
steps = 0;
await placer.place(placementOf(file), bytesOf(file), { onBuilt: () => truncateSync(baseFilesOf(nova, snapshot).part) });
await placer.close();
