// All integration tests share one Keystone, because it takes seconds to start. It is started on first use.
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { startKeystone, type Keystone } from '@quarry/rig/openstack';

/** Serves Keystone's URL at the address in QUARRY_TEST_KEYSTONE. Returns a teardown that runs after the last file. */
export default async function offerKeystone(): Promise<() => Promise<void>> {
  let directory: string | undefined;
  let starting: Promise<Keystone> | undefined;
  const server = createServer((_, response) => {
    starting ??= mkdtemp(join(tmpdir(), 'quarry-keystone-')).then((created) => startKeystone((directory = created)));
    starting.then(
      ({ url }) => response.end(url),
      (error: unknown) => response.writeHead(500).end(String(error)),
    );
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  process.env.QUARRY_TEST_KEYSTONE = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return async () => {
    server.close();
    await (await starting?.catch(() => undefined))?.stop();
    if (directory) await rm(directory, { recursive: true, force: true });
  };
}
