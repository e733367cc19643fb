import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { mkdir, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { createCluster, findFreePort, type Cluster, type Member } from '@quarry/rig';
import { createSeededRandom } from '@quarry/runtime';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { diskBytes } from './support/disk-bytes.ts';
import { causes } from '../../packages/download/src/history/attribute-time.ts';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { showMetrics } from '../../packages/daemon/src/control/control-api.ts';

interface Span {
  readonly traceId: string;
  readonly spanId: string;
  readonly parentSpanId?: string;
  readonly name: string;
  readonly startTimeUnixNano: string;
  readonly endTimeUnixNano: string;
  readonly attributes: Readonly<Record<string, string | number | boolean>>;
  /** Peer ID of the daemon that emitted the span. */
  readonly node: string;
  readonly status?: { readonly code?: number; readonly message?: string };
}

interface OtlpAttribute {
  readonly key: string;
  readonly value: { readonly stringValue?: string; readonly intValue?: number | string; readonly doubleValue?: number };
}
interface OtlpExport {
  readonly resourceSpans: readonly {
    readonly resource: { readonly attributes: readonly OtlpAttribute[] };
    readonly scopeSpans: readonly {
      readonly spans: readonly (Span & { readonly attributes: readonly OtlpAttribute[] })[];
    }[];
  }[];
}

/** A minimal collector that receives spans as OTLP JSON over HTTP. */
class Collector {
  readonly spans: Span[] = [];
  readonly server: Server;
  private readonly waiting = new Set<() => void>();

  constructor() {
    this.server = createServer((request, response) => {
      const parts: Buffer[] = [];
      request.on('data', (part: Buffer) => parts.push(part));
      request.on('end', () => {
        const { resourceSpans } = JSON.parse(Buffer.concat(parts).toString()) as OtlpExport;
        for (const { resource, scopeSpans } of resourceSpans) {
          const node = String(plain(resource.attributes)['service.instance.id']);
          for (const { spans } of scopeSpans)
            for (const span of spans) this.spans.push({ ...span, node, attributes: plain(span.attributes) });
        }
        response.writeHead(200, { 'content-type': 'application/json' }).end('{}');
        for (const check of this.waiting) check();
      });
    });
  }

  async listen(): Promise<string> {
    this.server.listen(0, '127.0.0.1');
    await once(this.server, 'listening');
    return `http://127.0.0.1:${(this.server.address() as AddressInfo).port}/v1/traces`;
  }

  async until(isThere: (spans: readonly Span[]) => boolean): Promise<void> {
    if (isThere(this.spans)) return;
    await new Promise<void>((resolve) => {
      const check = (): void => {
        if (!isThere(this.spans)) return;
        this.waiting.delete(check);
        resolve();
      };
      this.waiting.add(check);
    });
  }
}

function plain(attributes: readonly OtlpAttribute[]): Record<string, string | number> {
  return Object.fromEntries(
    attributes.map(({ key, value: { stringValue, intValue, doubleValue } }) => [
      key,
      stringValue ?? Number(intValue ?? doubleValue),
    ]),
  );
}

const IMAGE_BYTES = 6 * 2 ** 20;

describe('tracing', () => {
  let cluster: Cluster;
  let collector: Collector;
  let endpoint: string;
  let seeder: Member;
  const at = (...path: string[]): string => join(cluster.root, ...path);
  beforeAll(async () => {
    collector = new Collector();
    endpoint = await collector.listen();
    cluster = await createCluster({ daemons: 'in-process' });
    await mkdir(at('store'));
    await writeFile(at('store', 'one'), diskBytes(createSeededRandom(9), IMAGE_BYTES));
    seeder = await cluster.startSeeder([at('store')], ['--trace-endpoint', endpoint, '--trace-ratio', '0']);
  });
  afterEach(() => collector.spans.splice(0));
  afterAll(async () => {
    await cluster.stop();
    collector.server.closeAllConnections();
    await new Promise((resolve) => collector.server.close(resolve));
  });
  const start = (name: string, ...flags: string[]): Promise<Member> =>
    cluster.startNode(name, ['--bootstrap', seeder.address, ...flags]);

  test('records the time attributed to each cause of delay as a child span of the download', async () => {
    const node = await start('traced', '--trace-endpoint', endpoint);
    await fetchImage(node.client, { image: 'one', destination: at('one') });
    await collector.until((spans) => spans.some(({ name }) => name === 'download'));
    const root = collector.spans.find(({ name }) => name === 'download');
    expect(root).toMatchObject({
      node: node.id,
      attributes: { 'quarry.image': 'one', 'quarry.via': 'file', 'quarry.bytes.seeder': IMAGE_BYTES },
    });
    const parts = collector.spans.filter((span) => span !== root);
    expect(parts).not.toHaveLength(0);
    const lengthOf = (span: Span): number => Number(BigInt(span.endTimeUnixNano) - BigInt(span.startTimeUnixNano));
    for (const part of parts) {
      expect(causes).toContain(part.name);
      expect(part).toMatchObject({ traceId: root?.traceId, parentSpanId: root?.spanId });
      expect(lengthOf(part)).toBeGreaterThanOrEqual(0);
    }
    // The span of a failed download has an error status.
    collector.spans.splice(0);
    await expect(fetchImage(node.client, { image: 'nobody-has-it', destination: at('none') })).rejects.toThrow();
    await collector.until((all) => all.some(({ name }) => name === 'download'));
    expect(collector.spans.find(({ name }) => name === 'download')?.status).toMatchObject({
      code: 2,
      message: 'IMAGE_NOT_FOUND',
    });
  });

  test("continues the caller's trace for a read through the gateway if that trace is sampled", async () => {
    const image = 'b2c6a1de-3a5b-4a53-8f0e-0d4a6a1f2c11';
    const bytes = Buffer.from(createSeededRandom(11).bytes(3 * 2 ** 20));
    const record = {
      id: image,
      status: 'active',
      visibility: 'public',
      owner: 'p',
      size: bytes.length,
      os_hash_algo: 'sha512',
      os_hash_value: createHash('sha512').update(bytes).digest('hex'),
      disk_format: 'raw',
      container_format: 'bare',
    };
    const glance = createServer((request, response) => {
      if (!request.url?.endsWith('/file')) return void response.end(JSON.stringify(record));
      const [, from, to] = /bytes=(\d+)-(\d*)/.exec(request.headers.range ?? '') ?? [];
      if (from === undefined) return void response.writeHead(200, { 'content-length': bytes.length }).end(bytes);
      // The gateway requests a range past the end of the image. A 416 means that the caller is allowed to read it.
      if (Number(from) >= bytes.length) return void response.writeHead(416).end();
      const part = bytes.subarray(Number(from), to === '' ? undefined : Number(to) + 1);
      const range = `bytes ${from}-${Number(from) + part.length - 1}/${bytes.length}`;
      response.writeHead(206, { 'content-length': part.length, 'content-range': range }).end(part);
    });
    glance.listen(0, '127.0.0.1');
    await once(glance, 'listening');
    const port = await findFreePort();
    await start(
      'gateway',
      '--trace-endpoint',
      endpoint,
      '--trace-ratio',
      '0',
      '--glance',
      `http://127.0.0.1:${(glance.address() as AddressInfo).port}`,
      '--gateway',
      `127.0.0.1:${port}`,
    );
    const read = async (flags: string): Promise<void> => {
      const traceparent = `00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-${flags}`;
      const url = `http://127.0.0.1:${port}/v2/images/${image}/file`;
      const response = await fetch(url, { headers: { traceparent, 'x-auth-token': 'gAAAA-nobody-may-see' } });
      expect(Buffer.compare(Buffer.from(await response.arrayBuffer()), bytes)).toBe(0);
    };
    await read('00');
    await read('01');
    await collector.until((spans) => spans.some(({ name }) => name === 'download'));
    const root = collector.spans.filter(({ name }) => name === 'download');
    expect(root).toMatchObject([
      {
        traceId: '0af7651916cd43dd8448eb211c80319c',
        parentSpanId: 'b7ad6b7169203331',
        attributes: { 'quarry.via': 'gateway', 'quarry.image': image },
      },
    ]);
    expect(JSON.stringify(collector.spans)).not.toContain('nobody-may-see');
    glance.closeAllConnections();
    await new Promise((resolve) => glance.close(resolve));
  });

  test('exports spans only from nodes with a collector, and only for the configured fraction of downloads', async () => {
    const silent = await start('silent');
    await fetchImage(silent.client, { image: 'one', destination: at('two') });
    const none = await start(
      'never',
      '--trace-endpoint',
      endpoint,
      '--trace-ratio',
      '0',
      '--bootstrap',
      silent.address,
    );
    await fetchImage(none.client, { image: 'one', destination: at('three') });
    await none.process.stop();
    expect(collector.spans).toEqual([]);
  });

  test('drops and counts spans while the collector is down, and keeps the daemon running', async () => {
    const node = await start('orphan', '--trace-endpoint', 'http://127.0.0.1:9/v1/traces');
    await fetchImage(node.client, { image: 'one', destination: at('four') });
    await expect.poll(() => node.client.call(showMetrics)).toMatch(/^quarry_trace_spans_lost_total [1-9]/m);
    await node.process.stop();
  });
});
