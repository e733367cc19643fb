/**
 * A real Glance for tests, from Debian's packages. It runs under uWSGI on a free loopback port, with SQLite and a file
 * store in a scratch directory. Unless Keystone is configured, every caller is treated as an administrator.
 */
import { existsSync } from 'node:fs';
import { createGlanceClient, type GlanceClient } from './glance-client.ts';
import { placeGlanceDatabase, writeGlanceConfig } from './glance-config.ts';
import { LOG_FORMAT } from './access-log.ts';
import { forkService, type ServiceProcess } from './fork-service.ts';
import { findFreePort } from '../system/free-port.ts';

export interface Glance extends GlanceClient, ServiceProcess {
  /** `http://127.0.0.1:<port>`, without a path. */
  readonly url: string;
  /** Directory of the file store. The data of image `id` is stored in `<imagesDir>/<id>`. */
  readonly imagesDir: string;
  readonly logFile: string;
  readonly workers: number;
}

export interface StartGlanceOptions {
  /** Created if missing. The caller must delete it afterwards. Each Glance instance needs its own directory. */
  readonly dir: string;
  /** oslo.config text that overrides the default configuration. */
  readonly extraConfig?: string;
  /** Defaults to a free port. */
  readonly port?: number;
  /** Number of requests that Glance can serve concurrently. A transfer occupies a worker until it finishes. */
  readonly workers?: number;
  /** Seconds after which a worker closes a connection whose client is neither sending nor reading. */
  readonly socketTimeoutS?: number;
  readonly signal?: AbortSignal;
}

/**
 * With those of `forkService`, the options from "Running Glance in HTTPD" in the Glance documentation that affect clients.
 */
const UWSGI_OPTIONS = [
  ['--thunder-lock', '--log-format', LOG_FORMAT],
  // A current glanceclient uploads chunks of 1 MiB, which exceed uWSGI's default limit.
  process.env.QUARRY_NOVA ? ['--chunked-input-limit', '4194304'] : [],
].flat();

export function isGlanceInstalled(): boolean {
  const files = ['/usr/bin/glance-manage', '/usr/lib/uwsgi/plugins/python3_plugin.so', '/usr/bin/setpriv'];
  return files.every((path) => existsSync(path));
}

export async function startGlance(options: StartGlanceOptions): Promise<Glance> {
  const { dir, extraConfig = '', workers = 4, socketTimeoutS = 10, signal } = options;
  const layout = await writeGlanceConfig(dir, extraConfig);
  const { imagesDir, logFile } = layout;
  await placeGlanceDatabase(layout);
  const port = options.port ?? (await findFreePort());
  const glance = await forkService({
    module: 'glance_service',
    uwsgiOptions: [...UWSGI_OPTIONS, '--processes', `${workers}`, '--socket-timeout', `${socketTimeoutS}`],
    port,
    dir,
    environment: { OS_GLANCE_CONFIG_DIR: layout.configDir },
    logFile,
  });
  if (signal?.aborted) await glance.stop();
  signal?.throwIfAborted();
  const url = `http://127.0.0.1:${port}`;
  return { url, imagesDir, logFile, workers, ...glance, ...createGlanceClient(url) };
}
