// Preloaded into `quarry writer`. Kills the disk writer just before one of the final steps of handing a prepared disk
// to Nova. QUARRY_LAST_STEP selects the step.
import fs from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';

type Call = (...args: readonly unknown[]) => unknown;

const functions = fs as unknown as Record<string, Call>;
let isLinked = false;
const steps: Readonly<Record<string, (name: string, target: string) => boolean>> = {
  'link the disk': (name, target) => name === 'link' && target.endsWith('/disk'),
  'replace the download': (name, target) => name === 'rename' && target.endsWith('.part'),
  respond: () => isLinked,
};
const isLast = steps[process.env.QUARRY_LAST_STEP ?? ''];

for (const name of ['link', 'rename', 'rm']) {
  const usual = functions[name];
  functions[name] = async (...args) => {
    const target = String(args[1]);
    if (isLast?.(name, target)) process.kill(process.pid, 'SIGKILL');
    await usual?.(...args);
    isLinked ||= name === 'link' && target.endsWith('/disk');
  };
}
syncBuiltinESMExports();
