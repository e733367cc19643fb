// Starts the processes that the benchmarks measure. Daemons run as they do in production: from the bundle, with the
// same settings as the service.
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  daemonEnvironment,
  daemonFlags,
  makeDaemonBundle,
  nodeEnvironment,
  pollUntilSolved,
  runToEnd,
  startDaemon,
  startProcess,
  type RunningDaemon,
  type RunningProcess,
} from '@quarry/rig';
import { systemClock } from '@quarry/runtime';
import type { Sample } from './bench.ts';

export interface Quarry {
  /** The command that is equivalent to typing `quarry`. */
  readonly command: readonly string[];
  /**
   * Starts `quarry node` or `quarry seed`. For a seeder, waits until it has read its images. The caller must stop the
   * daemon.
   */
  readonly start: (argv: readonly string[]) => Promise<RunningDaemon>;
}

/** Builds the daemon bundle and generates a cluster key in `directory`. */
export async function prepareQuarry(directory: string, signal: AbortSignal): Promise<Quarry> {
  const script = await makeDaemonBundle(join(directory, 'dist'), { signal });
  const command = [process.execPath, script];
  const keyFile = join(directory, 'cluster.key');
  await runToEnd([...command, 'key', keyFile], { signal });
  const common = [`--cluster-key-file=${keyFile}`, '--listen=/ip4/127.0.0.1/tcp/0', '--log-level=warn', '--json'];
  return {
    command,
    async start([role = 'node', ...argv]) {
      // Disable raw images, because a background conversion would skew the measurements.
      const all = [...common, '--raw-images=false', ...argv];
      const daemonCommand = [process.execPath, ...daemonFlags, script, role, ...all];
      const env = role === 'node' ? nodeEnvironment : daemonEnvironment;
      const daemon = await startDaemon(`quarry ${role}`, daemonCommand, { signal, env });
      if (role === 'seed') await daemon.report('images');
      return daemon;
    },
  };
}

/**
 * Builds the daemon bundle in `directory`, and returns the Node.js arguments that run it. Also sets `environment`
 * for all processes started afterward.
 */
export async function bundled(
  directory: string,
  signal: AbortSignal,
  environment = daemonEnvironment,
): Promise<readonly string[]> {
  const script = await makeDaemonBundle(join(directory, 'dist'), { signal });
  Object.assign(process.env, environment);
  return [...daemonFlags, script];
}

/**
 * Runs a shell command with arguments, and uses Bash's `time` to measure its wall time and the CPU time of all its
 * child processes.
 */
export async function runTimed(
  work: string,
  args: readonly string[],
  { signal }: { readonly signal: AbortSignal },
): Promise<Sample & { readonly output: string }> {
  const script = `TIMEFORMAT='%R %U %S'; time { ${work}; }`;
  const { stdout, stderr } = await runToEnd(['bash', '-c', script, 'bash', ...args], { signal });
  const [seconds, user, system] = (stderr.trim().split('\n').at(-1) ?? '').split(/\s+/).map(Number);
  if (seconds === undefined || user === undefined || system === undefined) throw new Error(`${work}: ${stderr}`);
  return { seconds, cpuSeconds: user + system, output: stdout };
}

export interface NginxOptions {
  /** A directory to create for nginx's configuration, logs and temporary files. */
  readonly directory: string;
  /** The directory of files to serve. */
  readonly root: string;
  readonly host: string;
  readonly port: number;
  /** TLS configuration directives. If omitted, nginx serves plain HTTP. */
  readonly tls?: readonly string[];
  readonly signal: AbortSignal;
}

const STARTUP_TIMEOUT_MS = 10_000;

/**
 * Starts nginx with one worker, as a baseline file server. Resolves once it responds to requests. The caller must stop
 * it.
 */
export async function startNginx(nginx: string, options: NginxOptions): Promise<RunningProcess> {
  const { directory, root, host, port, tls = [], signal } = options;
  await mkdir(directory);
  const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(
    (kind) => `${kind}_temp_path ${directory}/${kind};`,
  );
  // When started as root, nginx would otherwise run its worker as a user that cannot read a private temporary
  // directory.
  const user = process.getuid?.() === 0 ? 'user root;' : '';
  const config = `${user}
daemon off;
worker_processes 1;
pid ${directory}/nginx.pid;
error_log ${directory}/error.log warn;
events {}
http {
  access_log off;
  sendfile on;
  ${temporary.join('\n  ')}
  server {
    listen ${host}:${port}${tls.length > 0 ? ' ssl' : ''};
    root ${root};
    ${tls.join('\n    ')}
  }
}
`;
  const path = `${directory}/nginx.conf`;
  await writeFile(path, config);
  const command = [nginx, '-p', directory, '-e', `${directory}/error.log`, '-c', path];
  const server = startProcess('nginx', command, { signal });
  try {
    // Any HTTP response shows that nginx is up.
    const request = ['curl', '--silent', '--insecure', `${tls.length > 0 ? 'https' : 'http'}://${host}:${port}/`];
    await pollUntilSolved({ clock: systemClock, signal }, { everyMs: 50, limitMs: STARTUP_TIMEOUT_MS }, () =>
      Promise.race([server.fails, runToEnd(request, { signal }).then(() => undefined, String)]),
    );
  } catch (error) {
    await server.stop();
    throw error;
  }
  return server;
}
