import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer, type RequestListener } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { showStatus } from '../../src/control/control-api.ts';
import { createControlClient } from '../../src/control/control-client.ts';

const ANSWER_TYPES = ['application/json', 'application/x-ndjson'];

/** Starts an HTTP server on a Unix socket, and resolves to the socket's path. */
async function serve(answer: RequestListener): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-client-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const socket = join(directory, 'socket');
  const server = createServer(answer);
  onTestFinished(() => void server.close());
  await once(server.listen(socket), 'listening');
  return socket;
}

test.each(ANSWER_TYPES)(
  'a control call aborted partway through an %s response rejects with the abort reason',
  async (type) => {
    const socket = await serve((_, response) => void response.setHeader('content-type', type).write('{'));
    const timeout = new AbortController();
    const reason = new Error('too slow');
    const onHeaders = (): void => void setImmediate(() => timeout.abort(reason));
    subscribe('http.client.response.finish', onHeaders);
    onTestFinished(() => void unsubscribe('http.client.response.finish', onHeaders));

    await expect(createControlClient(socket).call(showStatus, {}, { signal: timeout.signal })).rejects.toBe(reason);
  },
);

test.each(ANSWER_TYPES)(
  "a control call reports the daemon's socket if the daemon stops partway through an %s response",
  async (type) => {
    const socket = await serve((_, response) => {
      response.setHeader('content-type', type).write('{', () => response.destroy());
    });

    await expect(createControlClient(socket).call(showStatus)).rejects.toMatchObject({
      code: 'CONTROL_LOST',
      message: `the daemon at ${socket} stopped before it responded`,
    });
  },
);
