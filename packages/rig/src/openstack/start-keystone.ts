/**
 * A real Keystone for tests, from Debian's packages. It runs under uWSGI on a free loopback port, with SQLite in a
 * scratch directory. It contains the projects alpha (member: alice) and beta (member: bob), and the service users
 * glance and nova.
 */
import { execFile } from 'node:child_process';
import { hash } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { findFreePort } from '../system/free-port.ts';
import { copyDatabaseTemplate, enableWal } from './database-template.ts';
import { forkService, type ServiceProcess } from './fork-service.ts';
import { createKeystoneClient, type KeystoneClient } from './keystone-client.ts';
import { writeKeystoneConfig, type KeystoneLayout } from './keystone-config.ts';
import { populateKeystone } from './populate-keystone.ts';
import { serviceEnvironment } from './service-environment.ts';

const run = promisify(execFile);

export interface Keystone extends KeystoneClient, ServiceProcess {
  /** `http://127.0.0.1:<port>/v3`. */
  readonly url: string;
  readonly logFile: string;
  readonly database: string;
}

/** Starts Keystone. The caller must stop it and delete `dir`. */
export async function startKeystone(dir: string): Promise<Keystone> {
  const contentId = hash('sha256', await readFile(join(import.meta.dirname, 'populate-keystone.ts'))).slice(0, 8);
  return await serve(dir, ({ database }) =>
    copyDatabaseTemplate({ debianPackage: 'python3-keystone', contentId, create }, database),
  );
}

async function create(dir: string): Promise<string> {
  const keystone = await serve(dir, async ({ database, configArguments }) => {
    const manage = (...args: string[]): Promise<unknown> =>
      run('/usr/bin/keystone-manage', [...configArguments, ...args], { env: serviceEnvironment(dir) });
    enableWal(database); // Keystone commits on one connection while it reads on another
    await manage('db_sync');
    await manage('bootstrap', '--bootstrap-password', 'secret');
  });
  await populateKeystone(keystone).finally(() => keystone.stop());
  return keystone.database;
}

async function serve(dir: string, placeDatabase: (layout: KeystoneLayout) => Promise<void>): Promise<Keystone> {
  const port = await findFreePort();
  const layout = await writeKeystoneConfig(dir, port);
  await placeDatabase(layout);
  const logFile = join(dir, 'keystone.log');
  const service = await forkService({
    module: 'keystone_service',
    uwsgiOptions: [], // one process and one thread, because SQLite objects cannot be shared between threads
    port,
    dir,
    environment: { OS_KEYSTONE_CONFIG_DIR: layout.configDir },
    logFile,
  });
  const url = `http://127.0.0.1:${port}/v3`;
  return { url, logFile, database: layout.database, ...service, ...createKeystoneClient(url) };
}
