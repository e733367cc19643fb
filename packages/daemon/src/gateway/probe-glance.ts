import { errorCode, messageOf, readAuthorities, requestOverHttp, within, type Clock } from '@quarry/runtime';
import type { AbortOptions } from '@quarry/runtime';
import type { PassingSettings } from '../common/standby-protocol.ts';

const ANSWER_MS = 5000;

/** Resolves to why no Glance seems to be at this address, or to undefined. Sends no token, and never rejects. */
export async function probeGlance(
  clock: Clock,
  { glance, caFile }: Pick<PassingSettings, 'glance' | 'caFile'>,
  { signal }: AbortOptions,
): Promise<string | undefined> {
  const describe = (why: string): string => `no Glance answers at ${glance} (${why})`;
  try {
    const tls = caFile === '' ? undefined : { ca: readAuthorities(caFile) };
    const url = `${glance.replace(/\/+$/, '')}/v2/images?limit=1`;
    const { status, body } = await within(clock, ANSWER_MS, signal, (options) =>
      requestOverHttp(url, { tls, ...options }),
    );
    body.destroy();
    return status === 401 || status === 200 ? undefined : describe(`HTTP ${status}`);
  } catch (error) {
    return describe(errorCode(error) ?? messageOf(error));
  }
}
