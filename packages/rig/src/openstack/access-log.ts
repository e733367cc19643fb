import { randomUUID } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { systemClock } from '@quarry/runtime';

interface LoggingGlance {
  readonly url: string;
  readonly logFile: string;
  readonly workers: number;
}

/** A request recorded in Glance's access log. */
export interface LoggedRequest {
  readonly method: string;
  readonly path: string;
  readonly status: number;
  /** Response size including headers, so a few hundred bytes more than the body. */
  readonly responseBytes: number;
}

/** A uWSGI worker logs one line in this format after each response. */
export const LOG_FORMAT = 'worker %(wid) "%(method) %(uri) %(proto)" %(status) %(size) bytes';
const LINE = /worker (\d+) "(\S+) (\S+) HTTP\/1\.\d" (\d{3}) (\d+) bytes/g;
const MARK_PATH = '/healthcheck?mark=';
const WITHIN_MS = 60_000;
const POLL_MS = 10;

/** Returns all requests that Glance has served since it was first started. Waits for active transfers to finish. */
export async function readAccessLog({ url, logFile, workers }: LoggingGlance): Promise<LoggedRequest[]> {
  // A request is logged only after its response, so send marker requests until every worker has logged one. All earlier
  // requests of those workers are then in the log too.
  const mark = MARK_PATH + randomUUID();
  const signal = AbortSignal.timeout(WITHIN_MS);
  for (;;) {
    await Promise.all(Array.from({ length: workers }, async () => (await fetch(url + mark, { signal })).text()));
    await systemClock.sleep(POLL_MS);
    const marked = new Set<string | undefined>();
    const requests: LoggedRequest[] = [];
    for (const [, worker, method = '', path = '', status, bytes] of (await readFile(logFile, 'utf8')).matchAll(LINE)) {
      if (path === mark) marked.add(worker);
      if (!path.startsWith(MARK_PATH))
        requests.push({ method, path, status: Number(status), responseBytes: Number(bytes) });
    }
    if (marked.size === workers) return requests;
  }
}

/** Returns the requests that downloaded image data, including 206 responses of just one byte. */
export function readsOfImageData(requests: readonly LoggedRequest[], id = '[^/]+'): LoggedRequest[] {
  const path = new RegExp(`^/v2/images/${id}/file(\\?|$)`);
  return requests.filter((it) => it.method === 'GET' && path.test(it.path) && [200, 206].includes(it.status));
}
