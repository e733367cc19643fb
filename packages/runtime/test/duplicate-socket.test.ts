import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { connect, createServer, Socket } from 'node:net';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { expect, onTestFinished, test } from 'vitest';
import { duplicateSocket } from '../src/linux/duplicate-socket.ts';

const O_CLOEXEC = 0o2000000;

test('keeps the connection and its unread data available through a duplicated socket', async () => {
  const server = createServer({ pauseOnConnect: true }).listen(0, '127.0.0.1');
  onTestFinished(() => void server.close());
  await once(server, 'listening');
  connect((server.address() as AddressInfo).port, '127.0.0.1').end('early bytes');
  const [accepted] = (await once(server, 'connection')) as [Socket];

  const fd = duplicateSocket(accepted);
  await once(accepted.destroy(), 'close');

  const [, flags = ''] = /^flags:\s+(\d+)/m.exec(await readFile(`/proc/self/fdinfo/${fd}`, 'utf8')) ?? [];
  expect(Number.parseInt(flags, 8) & O_CLOEXEC).toBe(O_CLOEXEC);
  expect(await text(new Socket({ fd }))).toBe('early bytes');
  expect(() => duplicateSocket(accepted)).toThrow('EBADF');
});
