import { expect, test } from 'vitest';
import { createApiClient } from '../../src/page/api-client.ts';
import type { ApiClient } from '../../src/page/api-client.ts';

const answering = (body: string, status = 200): ApiClient =>
  createApiClient({ fetch: async () => new Response(body, { status }), token: () => '' });

test('a read that fails after its status was sent rejects with the message of the daemon', async () => {
  const failed = answering('{"event":"error","error":{"message":"the cache is damaged","codes":["CACHE_IO"]}}\n');
  const refusal = { kind: 'refused', message: 'the cache is damaged' };
  await expect(failed.get('/v1/images')).rejects.toMatchObject(refusal);
  await expect(failed.post('/v1/purge', {})).rejects.toMatchObject(refusal);
});

test('other answers are returned as they are, and half an answer is a lost connection', async () => {
  for (const value of [{ event: 'done', result: [] }, [1], null])
    expect(await answering(JSON.stringify(value)).get('/v1/any')).toEqual(value);
  await expect(answering('{"event":"do').get('/v1/images')).rejects.toMatchObject({ kind: 'gone' });
});
