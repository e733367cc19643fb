import { makeBytes } from './make-bytes.ts';
import type { Scenario, ScenarioContext } from './scenario.ts';
import { large, octets, small, withImage } from './with-image.ts';

/** `bytes=-` is omitted because it makes Glance fail, and uWSGI then closes the connection without a response. */
const RANGES = [
  'bytes=0-99',
  `bytes=${large.length - 10}-`,
  'bytes=-10',
  `bytes=${large.length - 1}-${large.length - 1}`,
  `bytes=${large.length - 1000}-${large.length + 1000}`,
  `bytes=0-${large.length - 1}`,
  'bytes=0-',
  `bytes=-${large.length + 1}`,
  `bytes=${large.length}-`,
  `bytes=${large.length}-${large.length + 1}`,
  'bytes=0-9,20-29',
  'bytes=9-0',
  'bytes=-0',
  'bytes=abc',
  'bytes=',
  'bytes',
  'items=0-9',
  'Bytes=0-9',
  'bytes = 0-9',
  'bytes=0 - 9',
  'bytes=+1-9',
  '',
];

async function eachHeader(
  context: ScenarioContext,
  path: string,
  name: string,
  values: readonly string[],
): Promise<void> {
  for (const value of values) await context.call('GET', path, context.alice, { headers: { [name]: value } });
}

export const downloadScenarios: readonly Scenario[] = [
  {
    title: 'handles every kind of Range header, before and after the first full download',
    statuses:
      '206 206 206 206 206 206 206 206 416 416 400 416 206 416 416 416 416 206 206 206 416 416 200 200 206 206 206 206 206 206 206 206 416 416 400 416 206 416 416 416 416 206 206 206 416 416 206 206 416 200 200 200 200 206',
    async run(context) {
      await withImage(context, large, async (file) => {
        await eachHeader(context, file, 'Range', RANGES);
        for (let i = 0; i < 2; i += 1) await context.call('GET', file, context.alice);
        await eachHeader(context, file, 'Range', RANGES);
        await eachHeader(context, file, 'Content-Range', ['bytes 0-9/*', `bytes 0-9/${large.length}`, 'bytes 0-9/1']);
        for (const name of ['If-None-Match', 'If-Match', 'If-Range', 'If-Modified-Since']) {
          await eachHeader(context, file, name, ['"x"']);
        }
        await context.call('GET', file, context.alice, { headers: { range: 'bytes=0-9', 'if-range': '"x"' } });
      });
    },
  },
  {
    title: 'serves a small image and an empty image',
    statuses: '200 206 416 400 200 200 416 416 400',
    async run(context) {
      await withImage(context, small, async (file) => {
        await context.call('GET', file, context.alice);
        await eachHeader(context, file, 'Range', ['bytes=0-99', 'bytes=3000-', 'bytes=0-9,20-29']);
      });
      await withImage(context, new Uint8Array(), async (file, image) => {
        await context.call('GET', image, context.alice);
        await context.call('GET', file, context.alice);
        await eachHeader(context, file, 'Range', ['bytes=0-99', 'bytes=0-', 'bytes=0-9,20-29']);
      });
    },
  },
  {
    title: 'handles downloads of an image whose data was never uploaded',
    statuses: '200 204 400',
    async run(context) {
      await withImage(context, undefined, async (file, image) => {
        await context.call('GET', image, context.alice);
        await context.call('GET', file, context.alice);
        await eachHeader(context, file, 'Range', ['bytes=0-9,20-29']);
      });
    },
  },
  {
    title: 'handles HTTP methods that Glance does not support',
    statuses: '405 405 200 405 405 415 405 405 405 200 415 405 405',
    async run(context) {
      await withImage(context, large, async (file, image) => {
        for (const path of [file, image]) {
          for (const method of ['HEAD', 'POST', 'OPTIONS', 'PATCH', 'DELETE', 'PUT', 'TRACE']) {
            if (path === image && method === 'DELETE') continue;
            await context.call(method, path, context.alice);
          }
        }
      });
    },
  },
  {
    title: 'handles unusual and malformed request paths',
    statuses: '200 200 404 200 404 200 200 200 200 200 200 200 404 404 200 200 404 404 404 404 404 404 200 300 300 300',
    async run(context) {
      await withImage(context, large, async (file, image, id) => {
        const paths = [
          `${file}?x=y`,
          `${file}?`,
          `${file}/`,
          `${file}#x`,
          `${image}/`,
          `${image}?x=y`,
          `//v2/images/${id}/file`,
          `/v2//images/${id}/file`,
          `/v2/images//${id}/file`,
          `/v2/images/${id}//file`,
          `/v2/./images/${id}/file`,
          `/v2/x/../images/${id}/file`,
          `/v2/images/${id.toUpperCase()}/file`,
          `/v2/images/${id.toUpperCase()}`,
          `/v2/images/${id.replace('-', '%2d')}/file`,
          `/v2/images/${id}/%66ile`,
          `/v2/images/${id}/FILE`,
          `/v2/images/${id};x/file`,
          '/v2/images/granite',
          '/v2/images/granite/file',
          '/v2/images/%00/file',
          '/v2/images/..%2f/file',
          `/v2.15/images/${id}`,
          `/v1/images/${id}`,
          `/images/${id}/file`,
          `http://elsewhere.example${file}`,
        ];
        for (const path of paths) await context.call('GET', path, context.alice);
      });
    },
  },
  {
    title: 'handles GET and DELETE requests that have a body',
    statuses: '400 200 400 200 400',
    async run(context) {
      await withImage(context, large, async (file, image) => {
        for (const path of [image, file]) {
          for (const length of ['1', '0']) {
            const headers = { ...octets, 'content-length': length };
            await context.call('GET', path, context.alice, { headers, body: 'x'.repeat(Number(length)) });
          }
        }
        await context.call('DELETE', image, context.alice, { headers: { 'content-length': '1' }, body: 'x' });
      });
    },
  },
  {
    title: 'handles downloads of an image whose file is missing from the Glance store',
    statuses: '200 204 204 416',
    async run(context) {
      await withImage(context, makeBytes('lost', large.length), async (file, image, id) => {
        await context.deleteStoreFile(id);
        await context.call('GET', image, context.alice);
        await context.call('GET', file, context.alice);
        await eachHeader(context, file, 'Range', ['bytes=0-99', `bytes=${large.length}-`]);
      });
    },
  },
];
