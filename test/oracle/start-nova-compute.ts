import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { findNova, type Identity } from '@quarry/rig/openstack';
import type { Mounts } from './disk-files.ts';
import type { Server } from './start-servers-api.ts';

/** A function in nova-compute.py and its arguments. `sourceHost` is the other host's `instances_path`. */
export type NovaCall =
  | { readonly do: 'spawn' | 'receive'; readonly server: Server; readonly sourceHost?: string }
  | { readonly do: 'snapshot'; readonly server: Server; readonly image: string; readonly scratch: string }
  | { readonly do: 'clean'; readonly servers: readonly Server[] };

/** The settings that an operator chooses for a host. */
export interface NovaOptions {
  /** Whether `preallocate_images` is `space`. */
  readonly preallocates?: boolean;
  readonly umask?: number;
}

export interface NovaSettings extends NovaOptions {
  readonly instancesPath: string;
  /** URL of Glance or of a gateway. */
  readonly endpoint: string;
  readonly identity: Identity;
  /** Nova pauses before the external call with this number (counting from 1) until `onPause` resolves. */
  readonly pauseAtCall?: number | undefined;
  readonly onPause?: () => Promise<void>;
}

/** Runs Nova's disk code one call at a time, each in a separate process. */
export interface NovaCompute {
  /** Returns Nova's exception as text, or undefined if the call succeeded. */
  run(call: NovaCall, settings: NovaSettings): Promise<string | undefined>;
  /** Kills the process running the current call, if any. */
  kill(): void;
  stop(): Promise<void>;
}

interface Report {
  readonly pid?: number;
  readonly paused?: true;
  readonly error?: string;
  readonly status?: number;
}

const script = fileURLToPath(new URL('nova-compute.py', import.meta.url));

/** Starts nova-compute.py with `dir` as Nova's home directory. */
export function startNovaCompute(dir: string, { prefix }: Mounts): NovaCompute {
  const { python, usual } = findNova(dir);
  const child = spawn('/usr/bin/setpriv', ['--pdeathsig', 'KILL', ...prefix, python, script], { env: usual, cwd: dir });
  const closed = once(child, 'close');
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  let lastOutput = '';
  child.stderr.on('data', (text: Buffer) => (lastOutput = (lastOutput + text.toString()).slice(-4000)));
  child.stdin.on('error', () => {}); // the process has exited, which `run` reports
  let pid: number | undefined;
  const send = (signal: NodeJS.Signals): void => {
    try {
      if (pid !== undefined) process.kill(pid, signal);
    } catch {
      // The call's process has just exited.
    }
  };
  return {
    async run(call, { onPause, ...settings }) {
      child.stdin.write(`${JSON.stringify({ ...call, ...settings })}\n`);
      let error: string | undefined;
      for (;;) {
        const line = await lines.next();
        if (line.done) throw new Error(`nova-compute.py exited unexpectedly: ${lastOutput}`);
        const report = JSON.parse(line.value) as Report;
        pid = report.pid ?? pid;
        error ??= report.error;
        if (report.paused) {
          await onPause?.();
          send('SIGUSR1');
        }
        if (report.status === undefined) continue;
        pid = undefined;
        return report.status === 0 ? error : `nova-compute exited with status ${report.status}`;
      }
    },
    kill: () => send('SIGKILL'),
    async stop() {
      child.kill('SIGKILL');
      await closed;
    },
  };
}
