import { text } from 'node:stream/consumers';
import { errorCode, messageOf, requestOverHttp, within, type Clock } from '@quarry/runtime';
import type { AbortOptions } from '@quarry/runtime';
import type { PassthroughSettings } from '../common/standby-protocol.ts';

/** Includes the DNS lookup, which takes 5 s if the first name server is down. */
const RESPONSE_TIMEOUT_MS = 9000;

/**
 * Checks that Glance is running at the given address. Resolves to undefined if so, or else to a description of the
 * problem. Sends no token and never rejects.
 */
export async function probeGlance(
  clock: Clock,
  { glance, caFile }: Pick<PassthroughSettings, 'glance' | 'caFile'>,
  { signal }: AbortOptions,
): Promise<string | undefined> {
  const describe = (why: string): string => `cannot find Glance at ${glance} (${why})`;
  try {
    const get = (path: string) =>
      within(clock, RESPONSE_TIMEOUT_MS, signal, async (options) => {
        const { status, body } = await requestOverHttp(glance.replace(/\/+$/, '') + path, { caFile, ...options });
        return { status, body: await text(body) };
      });
    const versions = await get('/');
    const images = await get('/v2/images?limit=1');
    if (images.status !== 401 && images.status !== 200) return describe(`HTTP ${images.status}`);
    // Any OpenStack service returns 401 without a token, so also check the version list. Glance returns it with status
    // 300, whereas Nova uses status 200 and Cinder lists no version 2.
    return versions.status === 300 && versions.body.includes('"v2.')
      ? undefined
      : describe('a different service responded');
  } catch (error) {
    return describe(errorCode(error) ?? messageOf(error));
  }
}
