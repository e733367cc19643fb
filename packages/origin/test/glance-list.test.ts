// The image list must be complete regardless of what users do to their images or how a proxy frames the responses.
import type { ServerResponse } from 'node:http';
import { gzipSync } from 'node:zlib';
import { expect, test } from 'vitest';
import { glanceId, glanceMetadata } from './support/glance-like.ts';
import { BYTES, failureOf, originAt, withData } from './support/glance-subject.ts';
import { startHttpServer } from './support/http-server.ts';
import { readAll } from './support/scratch.ts';

type Image = Record<string, unknown>;
type Send = (response: ServerResponse, json: string, page: readonly Image[]) => void;

const usual = glanceMetadata('', BYTES);
const imagesOf = (count: number, facts: (i: number) => Image = () => ({})): Image[] =>
  Array.from({ length: count }, (_, i) => ({ ...usual, id: glanceId(i), ...facts(i) }));

/**
 * Lists images from a fake Glance that treats the caller as a non-admin user. With `isOld`, it behaves like a release
 * before Stein.
 */
async function listed(images: Image[], send: Send = (response, json) => response.end(json), isOld = false) {
  const server = await startHttpServer(({ url = '' }, response) => {
    const query = new URL(url, 'http://glance').searchParams;
    const wanted = query.get('visibility');
    if (isOld && wanted === 'all') return void response.writeHead(400).end();
    const after = images.findIndex(({ id }) => id === query.get('marker'));
    if (query.has('marker') && after < 0) return void response.writeHead(400).end();
    const page = images
      .slice(after + 1)
      .filter(({ os_hidden }) => (os_hidden === true) === (query.get('os_hidden') === 'true'))
      .filter(({ visibility }) => (wanted ? [visibility, 'all'].includes(wanted) : visibility !== 'community'))
      .filter(({ visibility }) => visibility !== 'shared' || query.get('member_status') === 'all')
      .slice(0, Number(query.get('limit')));
    const next =
      page.length === Number(query.get('limit')) ? `/v2/images?marker=${String(page.at(-1)?.id)}` : undefined;
    send(response, JSON.stringify({ images: page, next }), page);
  });
  return await Array.fromAsync(originAt(server).origin.listMetadata(), ({ metadata }) => metadata);
}

test.for(['Rocky', 'Stein'])(
  'lists each image exactly once on %s, whatever its visibility, status or hidden flag',
  async (release) => {
    const images = imagesOf(1200, (i) => ({
      visibility: ['public', 'community', 'shared', 'private'][i % 4],
      os_hidden: i % 3 === 0,
      status: i % 5 === 0 ? 'deactivated' : 'active',
    }));
    const listings = await listed(images, undefined, release === 'Rocky');
    expect(listings.map(({ ref }) => ref).sort()).toEqual(images.map(({ id }) => id));
    for (const { isOfUser, visibility } of listings) expect(isOfUser).toBe(visibility !== 'public');
  },
);

test.for([1, 5, 40, 250])('continues listing if the last %i images of each page are deleted', async (count) => {
  const images = imagesOf(800);
  const ids = images.map(({ id }) => id);
  const listings = await listed(images, (response, json, page) => {
    for (const image of page.slice(-count)) images.splice(images.indexOf(image), 1);
    response.end(json);
  });
  expect(listings.map(({ ref }) => ref)).toEqual(ids);
});

test('retains only a bounded amount of very large properties and tags', async () => {
  const notes = Object.fromEntries(Array.from({ length: 128 }, (_, i) => [`note${i}`, 'x'.repeat(2500)]));
  const tags = [...Array.from({ length: 127 }, (_, i) => `${i}`.padEnd(255, 't')), 'golden'];
  const huge = { ...notes, tags, image_type: 'snapshot' };
  const listings = await listed(imagesOf(20, (i) => (i === 3 ? { ...huge, more: 'x'.repeat(5e6) } : huge)));
  expect(listings).toHaveLength(20);
  for (const metadata of listings) {
    expect(JSON.stringify(metadata).length).toBeLessThan(12_000);
    expect([metadata.tags.at(-1), metadata.properties.image_type]).toEqual(['golden', 'snapshot']);
  }
});

test.for<[string, Send]>([
  ['fails', (response) => response.writeHead(500).end()],
  ['times out at a proxy', (response) => response.writeHead(504).end()],
  ['drops the connection', (response) => response.destroy()],
  ['truncates the response', (response, json) => response.end(json.slice(0, -1))],
])('reduces the page size if Glance %s on a large page, and rejects if that does not help', async ([, fail]) => {
  const failAbove = (count: number): Send => {
    return (response, json, page) => (page.length > count ? fail(response, json, page) : response.end(json));
  };
  expect(await listed(imagesOf(30), failAbove(4))).toHaveLength(30);
  await failureOf(listed(imagesOf(30), failAbove(0)));
});

test('decompresses lists and image data that a proxy has compressed, and detects a truncated body', async () => {
  const zipped = (response: ServerResponse, body: string | Uint8Array, end?: number): void =>
    void response.writeHead(200, { 'content-encoding': 'gzip' }).end(gzipSync(body).subarray(0, end));
  expect(await listed(imagesOf(300), (response, json) => zipped(response, json))).toHaveLength(300);
  const whole = await withData((_, response) => zipped(response, BYTES));
  expect((await readAll(whole.origin.open(whole.image))).equals(BYTES)).toBe(true);
  const truncated = await withData((_, response) => zipped(response, BYTES, -20));
  expect(await failureOf(readAll(truncated.origin.open(truncated.image)))).toMatchObject({ code: 'ORIGIN_TRUNCATED' });
});
