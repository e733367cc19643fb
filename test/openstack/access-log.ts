import { randomUUID } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { setTimeout } from 'node:timers/promises';

interface LoggingGlance {
  readonly url: string;
  readonly logFile: string;
  readonly workers: number;
}

/** A request as Glance's own log tells of it. */
export interface LoggedRequest {
  readonly method: string;
  readonly path: string;
  readonly status: number;
  /** With its head: a few hundred more than the body's. */
  readonly answerBytes: number;
}

/** A worker of uWSGI writes one such line when it has answered. */
export const LOG_FORMAT = 'worker %(wid) "%(method) %(uri) %(proto)" %(status) %(size) bytes';
const LINE = /worker (\d+) "(\S+) (\S+) HTTP\/1\.\d" (\d{3}) (\d+) bytes/g;
const MARK_PATH = '/healthcheck?mark=';
const WITHIN_MS = 60_000;
const POLL_MS = 10;

/** All requests that Glance has answered since it was first started. Waits for the end of running transfers. */
export async function readAccessLog({ url, logFile, workers }: LoggingGlance): Promise<LoggedRequest[]> {
  // The log is written after the answer. A worker's line for a later request shows that its earlier ones are in it.
  const mark = MARK_PATH + randomUUID();
  const signal = AbortSignal.timeout(WITHIN_MS);
  for (;;) {
    await Promise.all(Array.from({ length: workers }, async () => (await fetch(url + mark, { signal })).text()));
    await setTimeout(POLL_MS);
    const marked = new Set<string | undefined>();
    const requests: LoggedRequest[] = [];
    for (const [, worker, method = '', path = '', status, bytes] of (await readFile(logFile, 'utf8')).matchAll(LINE)) {
      if (path === mark) marked.add(worker);
      if (!path.startsWith(MARK_PATH))
        requests.push({ method, path, status: Number(status), answerBytes: Number(bytes) });
    }
    if (marked.size === workers) return requests;
  }
}

/** Those of the requests that were given bytes of an image: 206 also when it was one byte only. */
export function readsOfImageData(requests: readonly LoggedRequest[], id = '[^/]+'): LoggedRequest[] {
  const path = new RegExp(`^/v2/images/${id}/file(\\?|$)`);
  return requests.filter((it) => it.method === 'GET' && path.test(it.path) && [200, 206].includes(it.status));
}
