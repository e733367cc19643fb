import { randomUUID } from 'node:crypto';
import type { Scenario } from './scenario.ts';
import { json, large, octets, withImage } from './with-image.ts';

const UNKNOWN = '00000000-0000-4000-8000-000000000000';

export const uploadScenarios: readonly Scenario[] = [
  {
    title:
      'handles uploads with a Content-Length, chunked encoding, Expect: 100-continue or no data, and rejects a second upload',
    statuses:
      '204 200 200 409 409 200 204 200 200 409 409 200 204 200 200 409 409 200 204 200 200 409 409 200 204 200 200 409 409 200 204 200 200 409 409 200',
    async run(context) {
      const halves = [large.subarray(0, 500_000), large.subarray(500_000)];
      const ways = [
        { headers: octets, body: large },
        { headers: octets, body: halves },
        { headers: { ...octets, expect: '100-continue' }, body: halves },
        { headers: { ...octets, expect: '100-continue', 'content-length': String(large.length) }, body: large },
        { headers: octets, body: [] },
        { headers: { ...octets, 'x-openstack-image-size': String(large.length) }, body: halves },
      ];
      for (const way of ways) {
        await withImage(context, undefined, async (file, image) => {
          await context.call('PUT', file, context.alice, way);
          await context.call('GET', image, context.alice);
          await context.call('GET', file, context.alice);
          await context.call('PUT', file, context.alice, { headers: octets, body: 'again' });
          await context.call('PUT', file, context.alice, { headers: octets, body: [Buffer.from('again')] });
          await context.call('GET', file, context.alice);
        });
      }
    },
  },
  {
    title: 'leaves an image unchanged when Glance rejects its upload',
    statuses: '201 400 204 415 415 415 413 200 204 200 204 200 404',
    async run(context) {
      const { alice } = context;
      const { body } = await context.call('POST', '/v2/images', alice, {
        headers: json,
        body: '{"name":"no formats"}',
      });
      const formless = `/v2/images/${(JSON.parse(body.toString()) as { id: string }).id}`;
      await context.call('PUT', `${formless}/file`, alice, { headers: octets, body: 'granite' });
      await context.call('DELETE', formless, alice);
      await withImage(context, undefined, async (file, image) => {
        await context.call('PUT', file, alice, { headers: json, body: '{}' });
        await context.call('PUT', file, alice, { headers: { 'content-type': 'text/plain' }, body: 'granite' });
        await context.call('PUT', file, alice, { body: 'granite' });
        // One byte more than image_size_cap.
        const tooLarge = Buffer.concat([large, Buffer.alloc(context.imageSizeCap + 1 - large.length, 7)]);
        await context.call('PUT', file, alice, { headers: octets, body: [tooLarge] });
        await context.call('GET', image, alice);
        await context.call('PUT', file, alice, { headers: octets, body: [large] });
        await context.call('GET', image, alice);
      });
      await withImage(context, undefined, async (file, image) => {
        const headers = { 'content-type': 'application/octet-stream; charset=utf-8' };
        await context.call('PUT', file, alice, { headers, body: large }); // Glance accepts this content type
        await context.call('GET', image, alice);
      });
      await context.call('PUT', `/v2/images/${UNKNOWN}/file`, alice, { headers: octets, body: 'granite' });
    },
  },
  {
    title: 'deletes an image right after its upload, and does not allow its ID to be reused',
    statuses: '201 409 204 200 204 404 404 409',
    async run(context) {
      const { alice } = context;
      const id = randomUUID();
      const body = JSON.stringify({ id, name: 'chosen', disk_format: 'raw', container_format: 'bare' });
      const file = `/v2/images/${id}/file`;
      await context.call('POST', '/v2/images', alice, { headers: json, body });
      await context.call('POST', '/v2/images', alice, { headers: json, body });
      await context.call('PUT', file, alice, { headers: octets, body: [large] });
      await context.call('GET', file, alice);
      await context.call('DELETE', `/v2/images/${id}`, alice);
      await context.call('GET', file, alice);
      // Keep this body small: uWSGI resets the connection when Glance rejects a large upload, so the client could miss
      // the response.
      await context.call('PUT', file, alice, { headers: octets, body: [Buffer.from('granite')] });
      await context.call('POST', '/v2/images', alice, { headers: json, body });
    },
  },
];
