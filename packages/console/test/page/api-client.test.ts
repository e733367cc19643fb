import { expect, test } from 'vitest';
import { createApiClient, tokenIn } from '../../src/page/api-client.ts';
import type { ApiClient } from '../../src/page/api-client.ts';

const answering = (body: string, status = 200): ApiClient =>
  createApiClient({ fetch: async () => new Response(body, { status }), token: () => '' });

test("rejects with the daemon's message when a call fails after its HTTP status was sent", async () => {
  const failed = answering('{"event":"error","error":{"message":"the cache is damaged","codes":["CACHE_IO"]}}\n');
  const refusal = { kind: 'refused', message: 'the cache is damaged' };
  await expect(failed.get('/v1/images')).rejects.toMatchObject(refusal);
  await expect(failed.post('/v1/purge', {})).rejects.toMatchObject(refusal);
});

test('returns other responses unchanged, and treats a truncated response as a lost connection', async () => {
  for (const value of [{ event: 'done', result: [] }, [1], null])
    expect(await answering(JSON.stringify(value)).get('/v1/any')).toEqual(value);
  await expect(answering('{"event":"do').get('/v1/images')).rejects.toMatchObject({ kind: 'gone' });
});

test('finds the token in whatever part of the output of "quarry console" is pasted', () => {
  const token = `quarry_${'a-_'.repeat(14)}Z`;
  const url = `http://127.0.0.1:9748/#token=${token}`;
  for (const text of [` ${token}\n`, url, `<${url}>`, `# quarry console ${url}To connect from another machine`])
    expect(tokenIn(text), text).toBe(token);
  for (const text of ['', 'http://127.0.0.1:9748/', '#token=quarry_…']) expect(tokenIn(text), text).toBeUndefined();
});
