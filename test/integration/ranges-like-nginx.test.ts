// The handler for ranges against nginx. `decide-answer.ts` gives the reasons for the differences.
import { spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm, utimes, writeFile } from 'node:fs/promises';
import { createServer, type Server } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { serveRanges, type RangeFile } from '@quarry/gateway/ranges';
import fc from 'fast-check';
import { afterAll, beforeAll, expect, test, vi } from 'vitest';
import { closeServer, listenOn } from '../../packages/daemon/src/control/sockets.ts';
import { query } from '../../packages/gateway/test/support/start-gateway.ts';
import { findFreePort } from '../../packages/storm/src/toolkit/free-port.ts';
import { describeWith } from '../setup/describe-with.ts';

type Headers = Readonly<Record<string, string | undefined>>;

const MODIFIED = new Date('2026-01-02T03:04:05.600Z');
const SIZES = [0, 1, 10];
const contentOf = (sizeBytes: number): Buffer => Buffer.from('0123456789'.slice(0, sizeBytes));
/** nginx makes its ETag from the time and the size. */
const versionOf = (sizeBytes: number): string =>
  `${Math.floor(MODIFIED.getTime() / 1000).toString(16)}-${sizeBytes.toString(16)}`;

const NO_DATES = ['', 'yesterday', '3000', '2026-01-02T03:04:05Z'];
const dates = fc.constantFrom(
  ...[-86_400_000, -1000, 0, 1000, 86_400_000].map((ms) => new Date(MODIFIED.getTime() + ms).toUTCString()),
  ...['04', '05', '06'].map((second) => `Friday, 02-Jan-26 03:04:${second} GMT`),
  ...['04', '05', '06'].map((second) => `Fri Jan  2 03:04:${second} 2026`),
  `${MODIFIED.toUTCString()}; length=10`,
  ...NO_DATES,
);
const position = fc.oneof(
  { weight: 9, arbitrary: fc.nat(12).map(String) },
  fc.constantFrom('007', '9007199254740993', '9223372036854775807'),
);
const spec = fc.oneof(
  { weight: 6, arbitrary: fc.tuple(position, fc.constantFrom('-', '-', ' - '), position).map((all) => all.join('')) },
  { weight: 4, arbitrary: position.map((first) => `${first}-`) },
  { weight: 4, arbitrary: position.map((suffix) => `-${suffix}`) },
  fc.constantFrom('', '-', 'x', '1', '1-2-3', '- 1', '+1-2', '1-2x'),
);
const ranges = fc
  .tuple(
    fc.constantFrom('bytes=', 'bytes=', 'bytes=', 'bytes= ', 'BYTES=', 'bytes =', 'lines='),
    fc.oneof(fc.tuple(spec), fc.array(spec, { maxLength: 3 })),
    fc.constantFrom(',', ', ', ' ,'),
  )
  .map(([unit, specs, comma]) => `${unit}${specs.join(comma)}`);

function requests(sizeBytes: number): fc.Arbitrary<Headers> {
  const own = `"${versionOf(sizeBytes)}"`;
  const tag = fc.constantFrom(own, own, `W/${own}`, '"other"', 'W/"other"', '*', versionOf(sizeBytes), '');
  const tags = fc.array(tag, { minLength: 1, maxLength: 3 }).map((listed) => listed.join(', '));
  const rarely = (values: fc.Arbitrary<string>) => fc.oneof({ weight: 3, arbitrary: fc.constant(undefined) }, values);
  return fc.record({
    range: fc.option(ranges, { nil: undefined }),
    'if-range': rarely(fc.oneof(tag, dates)),
    'if-match': rarely(tags),
    'if-none-match': rarely(tags),
    'if-modified-since': rarely(dates),
    'if-unmodified-since': rarely(dates),
  });
}

/** Removes the conditions that Quarry ignores on purpose, and nginx does not. */
function withoutIgnored(headers: Headers): Headers {
  const kept = { ...headers };
  const isNoDate = NO_DATES.includes(headers['if-unmodified-since'] ?? '');
  if (headers['if-match'] !== undefined || isNoDate) kept['if-unmodified-since'] = undefined;
  if (headers['if-none-match'] !== undefined) kept['if-modified-since'] = undefined;
  return kept;
}

/** The text of an error is not compared. */
async function answerOf(url: string, sizeBytes: number, method: string, given: Headers) {
  const sent = Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined));
  const { status, headers, body } = await query(url, `/${sizeBytes}`, { method, headers: sent });
  const { etag, 'last-modified': modified, 'content-range': range, 'content-length': length } = headers;
  return status >= 400 ? { status, range } : { status, range, etag, modified, length, body: body.toString() };
}

function fileOf(sizeBytes: number): RangeFile {
  const open: RangeFile['open'] = async ({ offset, length }) => ({
    bytes: ReadableStream.from([contentOf(sizeBytes).subarray(offset, offset + length)]),
  });
  return { sizeBytes, version: versionOf(sizeBytes), modifiedAtMs: MODIFIED.getTime(), open };
}

describeWith(['nginx-light'], 'the handler for ranges', () => {
  let directory: string;
  let nginx: ChildProcess;
  let server: Server;
  const urls = { nginx: '', quarry: '' };

  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), 'quarry-nginx-'));
    for (const sizeBytes of SIZES) {
      await writeFile(join(directory, `${sizeBytes}`), contentOf(sizeBytes));
      await utimes(join(directory, `${sizeBytes}`), MODIFIED, MODIFIED);
    }
    const nginxPort = await findFreePort();
    const paths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path ${name};`);
    const config = `daemon off; master_process off; pid pid; events {}
      http { access_log off; max_ranges 1; if_modified_since before; ${paths.join(' ')}
        server { listen 127.0.0.1:${nginxPort}; root ${directory}; } }`;
    await writeFile(join(directory, 'nginx.conf'), config);
    const command = ['/usr/sbin/nginx', '-p', directory, '-e', 'error.log', '-c', 'nginx.conf'];
    nginx = spawn('/usr/bin/setpriv', ['--pdeathsig', 'KILL', ...command], { stdio: 'ignore' });
    urls.nginx = `http://127.0.0.1:${nginxPort}`;
    await vi.waitFor(() => query(urls.nginx, '/0'), { timeout: 60_000 });

    const { signal } = new AbortController();
    server = createServer((request, response) => {
      serveRanges({ request, response, signal }, fileOf(Number(request.url?.slice(1)))).catch(() => response.destroy());
    });
    const port = await findFreePort();
    await listenOn(server, port, '127.0.0.1');
    urls.quarry = `http://127.0.0.1:${port}`;
  });
  afterAll(async () => {
    nginx.kill('SIGKILL');
    await Promise.all([once(nginx, 'close'), closeServer(server)]);
    await rm(directory, { recursive: true });
  });

  test.for(SIZES)('answers like nginx for a file of %i bytes', async (sizeBytes) => {
    const statuses = new Set<number>();
    const check = fc.asyncProperty(fc.constantFrom('GET', 'HEAD'), requests(sizeBytes), async (method, headers) => {
      const expected = await answerOf(urls.nginx, sizeBytes, method, withoutIgnored(headers));
      expect(await answerOf(urls.quarry, sizeBytes, method, headers)).toEqual(expected);
      statuses.add(expected.status);
    });
    await fc.assert(check, { numRuns: 1000 });
    expect(statuses).toEqual(new Set([200, 304, 412, 416, ...(sizeBytes > 0 ? [206] : [])]));
  });

  test.for([
    [{ 'if-match': '*', 'if-unmodified-since': 'Thu, 01 Jan 2026 00:00:00 GMT' }, 412, 200],
    [{ 'if-none-match': '*', 'if-modified-since': 'Thu, 01 Jan 2026 00:00:00 GMT' }, 200, 304],
    [{ 'if-unmodified-since': 'yesterday' }, 412, 200],
    [{ range: `bytes=2-${'9'.repeat(30)}` }, 416, 206],
  ] as const)('differs on purpose for %j', async ([headers, ofNginx, ofQuarry]) => {
    expect((await answerOf(urls.nginx, 10, 'GET', headers)).status).toBe(ofNginx);
    expect((await answerOf(urls.quarry, 10, 'GET', headers)).status).toBe(ofQuarry);
  });
});
