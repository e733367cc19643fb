/**
 * A real Keystone for tests, from Debian's packages. It runs under uWSGI on a free loopback port, with SQLite in a
 * scratch directory. It contains the projects alpha (member: alice) and beta (member: bob), and the service users
 * glance and nova.
 */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { promisify } from 'node:util';
import { findFreePort } from '../system/free-port.ts';
import { serviceEnvironment } from './glance-config.ts';
import { createKeystoneClient } from './keystone-client.ts';
import type { KeystoneClient } from './keystone-client.ts';
import { writeKeystoneConfig } from './keystone-config.ts';
import { populateKeystone } from './populate-keystone.ts';
import { spawnService } from './spawn-service.ts';
import type { ServiceProcess } from './spawn-service.ts';

const run = promisify(execFile);

export interface Keystone extends KeystoneClient, ServiceProcess {
  /** `http://127.0.0.1:<port>/v3`. */
  readonly url: string;
  readonly logFile: string;
}

/** Starts Keystone. The caller must stop it and delete `dir`. */
export async function startKeystone(dir: string): Promise<Keystone> {
  const layout = await writeKeystoneConfig(dir, await findFreePort());
  const manage = (...args: string[]): Promise<unknown> =>
    run('/usr/bin/keystone-manage', [...layout.configArguments, ...args], { env: serviceEnvironment(dir) });
  // Keystone commits on one connection while reading on another, which SQLite supports only in WAL mode.
  const database = new DatabaseSync(layout.database);
  database.exec('PRAGMA journal_mode=WAL');
  database.close();
  await manage('db_sync');
  await manage('bootstrap', '--bootstrap-password', 'secret');
  const keystone = await spawnKeystone(dir);
  await populateKeystone(keystone);
  return keystone;
}

async function spawnKeystone(dir: string): Promise<Keystone> {
  for (let attempt = 1; ; attempt += 1) {
    const port = await findFreePort();
    const layout = await writeKeystoneConfig(dir, port);
    const logFile = join(dir, 'keystone.log');
    const server = ['--plugins', 'python3', '--http-socket', `127.0.0.1:${port}`, '--buffer-size', '65535'];
    // uWSGI closes the connection after each response. Without this header, Glance may try to reuse the connection and
    // then respond with 401.
    const close = ['--add-header', 'Connection: close'];
    // Use one process and one thread, because SQLite objects cannot be shared between threads.
    const application = ['--wsgi-file', '/usr/bin/keystone-wsgi-public', '--need-app', '--enable-threads'];
    try {
      const service = await spawnService({
        command: '/usr/bin/uwsgi',
        args: [...server, ...close, ...application],
        dir,
        environment: { OS_KEYSTONE_CONFIG_DIR: layout.configDir },
        readyText: 'spawned uWSGI worker',
        logFile,
      });
      const url = `http://127.0.0.1:${port}/v3`;
      return { url, logFile, ...service, ...createKeystoneClient(url) };
    } catch (error) {
      const isTaken = error instanceof Error && error.message.includes('Address already in use');
      if (!isTaken || attempt === 3) throw error;
    }
  }
}
