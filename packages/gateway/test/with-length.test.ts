import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { expect, test } from 'vitest';
import { withLength } from '../src/forward.ts';

/** Returns the body of a response from which a proxy has removed `Content-Length`. */
function read(blocks: readonly string[], length: number): Promise<string> {
  const body = Readable.from(blocks.map((block) => Buffer.from(block)));
  return text(
    withLength({ status: 200, statusMessage: 'OK', rawHeaders: [], header: () => undefined, body }, length).body,
  );
}

test('relays a body that has the size from the image metadata', async () => {
  expect(await read(['abc', 'de'], 5)).toBe('abcde');
});

// Not every client compares the body with `Content-Length`, so the gateway must not end such a response normally.
test.for([4, 6])('fails a body of 5 bytes if the image has %i', async (length) => {
  await expect(read(['abc', 'de'], length)).rejects.toMatchObject({ code: 'GATEWAY_GLANCE_TRUNCATED' });
});
