import { MessageChannel } from 'node:worker_threads';
import { expect, onTestFinished, test } from 'vitest';
import { createThreadLink, withoutSurplus } from '../../src/bulk/thread-link.ts';
import { SwarmError } from '../../src/swarm-error.ts';

function linkTo<Own extends Record<keyof Own, (...given: never[]) => unknown>>(functions: Own) {
  const { port1, port2 } = new MessageChannel();
  const [here, there] = [createThreadLink(port1), createThreadLink(port2)];
  there.offer(functions);
  onTestFinished(() => here.close());
  return { remote: here.remote<Own>(), here, there, port: port2 };
}

test('the calls of one turn travel in one message, in their order', async () => {
  const seen: number[] = [];
  const { remote, port } = linkTo({ note: (value: number) => seen.push(value) });
  let messages = 0;
  port.on('message', () => (messages += 1));
  remote.tell('note', 1);
  await Promise.resolve();
  remote.tell('note', 2);
  expect(await remote.call('note', 3)).toBe(3);
  expect({ seen, messages }).toEqual({ seen: [1, 2, 3], messages: 1 });
});

test('an error of the swarm arrives with its code, its details and the message of its cause', async () => {
  const options = { details: { peer: 'a' }, canRetry: true };
  const { remote } = linkTo({
    fail: () => Promise.reject(new SwarmError('SWARM_STALLED', 'silent', { ...options, cause: new Error('reset') })),
  });
  const error: unknown = await remote.call('fail').catch((thrown: unknown) => thrown);
  expect(error).toBeInstanceOf(SwarmError);
  expect(error).toMatchObject({ code: 'SWARM_STALLED', message: 'silent', ...options, cause: { message: 'reset' } });
});

test('open and later calls fail when the other side closes', async () => {
  const { remote, there } = linkTo({ wait: () => new Promise(() => there.close()) });
  await expect(remote.call('wait')).rejects.toMatchObject({ code: 'SWARM_CLOSED' });
  await expect(remote.call('wait')).rejects.toMatchObject({ code: 'SWARM_CLOSED' });
});

test('moved memory is gone at once, so that no one can take it while the message waits', async () => {
  const { remote, here } = linkTo({ read: (bytes: Uint8Array) => [bytes.buffer.byteLength, ...bytes] });
  const bytes = Uint8Array.of(1, 2, 3, 4).subarray(1, 3);
  const read = remote.call('read', here.move(bytes));
  expect(bytes.buffer.detached).toBe(true);
  expect(await read).toEqual([4, 2, 3]);
});

test('a few bytes of a large buffer are copied without the rest of it', () => {
  const bytes = withoutSurplus(Buffer.alloc(1 << 20, 7).subarray(5, 8));
  expect([...new Uint8Array(bytes.buffer)]).toEqual([7, 7, 7]);
});
