import { mkdir, writeFile } from 'node:fs/promises';
import { pollUntilSolved, runToEnd, startProcess, type RunningProcess } from '@quarry/rig';
import { systemClock } from '@quarry/runtime';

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
