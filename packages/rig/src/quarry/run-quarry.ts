import { spawn } from 'node:child_process';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { nodeCommand } from '../system/processes.ts';

export interface Outcome {
  readonly code: number | null;
  readonly out: string;
  readonly err: string;
}

export const mainScript: string = join(import.meta.dirname, '../../../daemon/src/main.ts');
/** The bundle built by test/setup/daemon-bundle.ts. Without one, Quarry runs from source. */
export const daemonScript: string = process.env.QUARRY_TEST_DAEMON ?? mainScript;

/** Converts an object to command-line arguments: `{ data: '/d', json: true }` becomes `--data /d --json`. */
export function flagArgs(flags: Readonly<Record<string, string | true>>): string[] {
  return Object.entries(flags).flatMap(([name, value]) => (value === true ? [`--${name}`] : [`--${name}`, value]));
}

/** Returns a Node.js option that gives a process another host name. A UTS namespace would require root. */
export function renaming(hostName: string): string {
  const script = `process.getBuiltinModule('os').hostname = () => ${JSON.stringify(hostName)};
    process.getBuiltinModule('module').syncBuiltinESMExports();`;
  return `--import=data:text/javascript,${encodeURIComponent(script)}`;
}

/** Runs a `quarry` command to completion in a separate process. */
export async function runQuarry(
  cliArgs: readonly string[],
  {
    script = daemonScript,
    ...options
  }: { readonly cwd?: string; readonly env?: NodeJS.ProcessEnv; readonly script?: string } = {},
): Promise<Outcome> {
  const [file = '', ...args] = nodeCommand(script, ...cliArgs);
  const child = spawn(file, args, { stdio: ['ignore', 'pipe', 'pipe'], ...options });
  const code = new Promise<number | null>((resolve, reject) => {
    child.on('error', reject);
    child.on('close', resolve);
  });
  const [out, err] = await Promise.all([text(child.stdout), text(child.stderr)]);
  return { code: await code, out, err };
}
