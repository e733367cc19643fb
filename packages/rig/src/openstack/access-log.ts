import { randomUUID } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { until } from '../system/until.ts';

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

/** Returns all requests that Glance has served since it was first started. Waits for active transfers to finish. */
export async function readAccessLog({ url, logFile, workers }: LoggingGlance): Promise<LoggedRequest[]> {
  // A request is logged only after its response, so send marker requests until every worker has logged one. All earlier
  // requests of those workers are then in the log too.
  const mark = MARK_PATH + randomUUID();
  let lines: RegExpExecArray[] = [];
  await until(async () => {
    await Promise.all(Array.from({ length: workers }, async () => (await fetch(url + mark)).text()));
    lines = [...(await readFile(logFile, 'utf8')).matchAll(LINE)];
    return new Set(lines.filter(([, , , path]) => path === mark).map(([, worker]) => worker)).size === workers;
  });
  return lines
    .map(([, , method = '', path = '', status, bytes]) => ({
      method,
      path,
      status: Number(status),
      responseBytes: Number(bytes),
    }))
    .filter(({ path }) => !path.startsWith(MARK_PATH));
}

/** Returns the requests that downloaded image data, including 206 responses of just one byte. */
export function readsOfImageData(requests: readonly LoggedRequest[], id = '[^/]+'): LoggedRequest[] {
  const path = new RegExp(`^/v2/images/${id}/file(\\?|$)`);
  return requests.filter((it) => it.method === 'GET' && path.test(it.path) && [200, 206].includes(it.status));
}
