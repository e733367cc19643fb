import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { showStatus } from '../../src/control/control-api.ts';
import { createControlClient } from '../../src/control/control-client.ts';

test('a call that is aborted in the middle of its answer rejects with the reason of the signal', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-client-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const socket = join(directory, 'socket');
  const server = createServer((_, response) => void response.write('{'));
  onTestFinished(() => void server.close());
  await once(server.listen(socket), 'listening');
  const timeout = new AbortController();
  const reason = new Error('too slow');
  const onHeaders = (): void => void setImmediate(() => timeout.abort(reason));
  subscribe('http.client.response.finish', onHeaders);
  onTestFinished(() => void unsubscribe('http.client.response.finish', onHeaders));

  await expect(createControlClient(socket).call(showStatus, {}, { signal: timeout.signal })).rejects.toBe(reason);
});
