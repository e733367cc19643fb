import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { checkBaseFiles } from '../src/doctor/check-base-files.ts';
import { checkDisks } from '../src/doctor/check-disks.ts';
import { createNovaApi, findNovaUrl } from '../src/nova-api.ts';
import { findProblems } from '../src/writer/nova-config.ts';
import { createWriterClient } from '../src/writer/writer-client.ts';
import type { WriterStatus } from '../src/writer/disk-writer.ts';
import { createNovaHost } from './support/nova-host.ts';
import type { NovaHost } from './support/nova-host.ts';

const nova = { check: async () => {} };

let host: NovaHost;
beforeEach(async () => {
  host = await createNovaHost();
});
afterEach(() => host.remove());

const statusOf = (changes: Partial<WriterStatus> = {}) => ({
  status: async () => ({ ...host.nova, problems: [], lazyProblems: [], ...changes }),
  checkApi: async () => {},
});

test('quarry doctor reports that a healthy host can prepare disks', async () => {
  expect(await checkDisks({ writer: statusOf(), nova }, {})).toMatchObject([{ check: 'unshelve', level: 'ok' }]);
});

test('quarry doctor warns if the disk writer has a problem or is not running, and explains how to start it', async () => {
  const silent = createWriterClient({ socketPath: `${host.nova.instancesPath}/none` });
  for (const writer of [
    silent,
    statusOf({ problems: [{ message: 'disable_process_locking is on', advice: 'Remove it.' }] }),
    { ...statusOf(), checkApi: () => Promise.reject(new Error('the disk writer has no nova.url')) },
  ])
    expect(await checkDisks({ writer, nova }, {})).toMatchObject([{ level: 'warning' }]);
  const [finding] = await checkBaseFiles(silent, { ...host.nova, preparesDisks: true, isLazy: false }, {});
  expect(finding).toMatchObject({ level: 'warning', advice: expect.stringContaining('quarry-writer.socket') });
});

test.for([true, false])(
  'quarry doctor gives the reason once, without a warning, if a host can never use base files',
  async (isLazy) => {
    const config = { ...host.nova, imagesType: 'rbd', locksFiles: false };
    const lazyProblems = [{ message: 'quarry-fuse.service is not running', advice: 'Start it.' }];
    const writer = statusOf({ problems: await findProblems(config), lazyProblems });
    expect([
      ...(await checkBaseFiles(writer, { ...host.nova, preparesDisks: true, isLazy }, {})),
      ...(await checkDisks({ writer, nova }, {})),
    ]).toMatchObject([{ level: 'ok', message: expect.stringContaining('images_type is rbd') }]);
  },
);

test('discovers the Nova API on the Glance host only if the endpoint responds as Nova', async () => {
  let id = 'v2.1';
  await using server = createServer(({ url }, response) => {
    const status = url === '/compute/v2.1/' ? 200 : 404;
    response.writeHead(status, { connection: 'close' }).end(status === 200 ? JSON.stringify({ version: { id } }) : '');
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  expect(await findNovaUrl({ url: `${origin}/image` }, {})).toBe(`${origin}/compute/v2.1`);
  id = 'v3.14';
  await expect(findNovaUrl({ url: `${origin}/image` }, {})).rejects.toThrow(AggregateError);
});

test.for([
  ['Nova', 200, { version: { id: 'v2.1' } }, 'ok'],
  ["Nova's unversioned root", 200, { versions: [{ id: 'v2.1' }] }, 'warning'],
  ["Nova's legacy v2.0 API", 200, { version: { id: 'v2.0' } }, 'warning'],
  ['Keystone', 200, { version: { id: 'v3.14' } }, 'warning'],
  ['Glance', 300, { versions: [] }, 'warning'],
  ['a plain web server', 404, undefined, 'warning'],
] as const)('quarry doctor validates a nova.url that points to %s', async ([, status, body, level]) => {
  await using server = createServer((_, response) =>
    response.writeHead(status, { connection: 'close' }).end(JSON.stringify(body) ?? '<html>'),
  );
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const api = createNovaApi({ url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/v2.1` });
  const message = expect.stringContaining(level === 'ok' ? 'can be prepared' : 'is not version 2.1 of the Nova API');
  expect(await checkDisks({ writer: statusOf(), nova: api }, {})).toMatchObject([{ level, message }]);
});
