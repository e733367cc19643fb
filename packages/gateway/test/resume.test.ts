// Clients that continue a download of a public image without a validator, while the image is replaced.
import { imageRef } from '@quarry/content';
import fc from 'fast-check';
import { expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import type { PublicImage } from '../src/index.ts';
import { start } from './support/file-gateway.ts';
import { query } from './support/start-gateway.ts';

/** Each byte of version `n` is `n`. Later versions are shorter or longer. */
const sizeOf = (version: number): number => 10 + 4 * (version % 3);

async function startReplaceable() {
  const world = { version: 1, cutAfterBytes: Infinity };
  const find = async (): Promise<PublicImage[]> => {
    const { version, cutAfterBytes } = world;
    const open: PublicImage['open'] = async ({ length }) => {
      async function* read(): AsyncGenerator<Uint8Array> {
        yield Buffer.alloc(Math.min(length, cutAfterBytes), version);
        await new Promise(setImmediate); // the bytes leave before the connection breaks
        if (cutAfterBytes < length) throw new Error('the link broke');
      }
      return { bytes: read(), isFromCluster: true, isSigned: true, recycle() {} };
    };
    return [{ ref: imageRef('a'), imageBytes: sizeOf(version), version: `v${version}`, modifiedAtMs: 0, open }];
  };
  const { gateway } = await start(undefined, { publicImages: { find } });
  let clients = 0;
  const newClient = () => {
    clients += 1;
    const agent = { 'user-agent': `client ${clients}` };
    return (method: string, range?: string, cutAfterBytes = Infinity) => {
      world.cutAfterBytes = cutAfterBytes;
      return query(gateway.url, '/images/a', { method, headers: { ...agent, ...(range && { range }) } });
    };
  };
  return { world, newClient };
}

test('curl gets the rest of its version or a true 412, also if it sends a HEAD in between', async () => {
  const { world, newClient } = await startReplaceable();
  const steps = fc.array(fc.constantFrom('replace', 'head', 'get a part', 'get the rest', 'delete the part'));
  const check = fc.asyncProperty(steps, async (chosen) => {
    const send = newClient();
    let part = Buffer.alloc(0);
    for (const step of chosen) {
      if (step === 'replace') world.version += 1;
      else if (step === 'head') await send('HEAD');
      else if (step === 'delete the part') part = Buffer.alloc(0);
      else {
        const { status, body } = await send('GET', `bytes=${part.length}-`, step === 'get a part' ? 3 : Infinity);
        expect(status === 412).toBe(part.some((byte) => byte !== world.version));
        if (status === 206) part = Buffer.concat([part, body]);
      }
    }
  });
  await fc.assert(check, { numRuns: propertyRuns(60) });
});

test('a part of the old version is refused after another program has read the new one', async () => {
  const { world, newClient } = await startReplaceable();
  const send = newClient();
  await send('GET', undefined, 3);
  world.version += 1;
  await send('GET');
  for (const _ of [1, 2]) expect((await send('GET', 'bytes=3-')).status).toBe(412);
});

test.for([
  ['HEAD', undefined],
  ['GET', 'bytes=0-1'],
  ['GET', 'bytes=-2'],
] as const)('a reader of ranges is refused until it begins again with %s %s', async ([method, range]) => {
  const { world, newClient } = await startReplaceable();
  const send = newClient();
  await send('GET', 'bytes=2-3');
  world.version += 1;
  expect((await send('GET', 'bytes=4-5')).status).toBe(412);
  expect((await send(method, range)).status).toBeLessThan(300);
  expect((await send('GET', 'bytes=4-5')).status).toBe(206);
});
