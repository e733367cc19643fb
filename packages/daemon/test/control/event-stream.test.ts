import { expect, test } from 'vitest';
import { readEvents } from '../../src/control/control-client.ts';

const whole = Buffer.from(
  '{"event":"progress","progress":{"step":"find","doneBytes":0}}\n{"event":"done","result":"Grüße"}\n',
);

async function read(parts: readonly Buffer[]): Promise<unknown[]> {
  async function* source(): AsyncGenerator<Buffer> {
    yield* parts;
  }
  const events: unknown[] = [];
  for await (const event of readEvents(source())) events.push(event);
  return events;
}

test('parses the same events regardless of where the stream is split', async () => {
  const expected = await read([whole]);
  expect(expected).toMatchObject([{ event: 'progress' }, { event: 'done', result: 'Grüße' }]);
  for (let at = 1; at < whole.length; at += 1)
    expect(await read([whole.subarray(0, at), whole.subarray(at)])).toEqual(expected);
});

test('yields no "done" event from a truncated stream', async () => {
  for (const length of [10, 70, whole.length - 1])
    expect(await read([whole.subarray(0, length)])).not.toContainEqual(expect.objectContaining({ event: 'done' }));
});
