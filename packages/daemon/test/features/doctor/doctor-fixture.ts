import { chmod, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Finding } from '@quarry/summaries';
import { createSeededRandom, systemClock } from '@quarry/runtime';
import { generateClusterKey } from '@quarry/network';
import { keyReader } from '../../../src/cluster/open-network.ts';
import type { ConfigKey } from '../../../src/config/config.ts';
import { examine } from '../../../src/features/doctor/examine.ts';
import type { DaemonFacts, ExaminedHost } from '../../../src/features/doctor/host.ts';
import { loadConfig } from '../../../src/load-config.ts';

/** A host that is healthy as far as the test machine allows. Each test introduces one problem. */
export interface DoctorFixture {
  readonly directory: string;
  examinedHost(flags?: Readonly<Partial<Record<ConfigKey, unknown>>>, more?: Partial<ExaminedHost>): ExaminedHost;
  /** Starts an HTTP server that is closed with the fixture, and resolves to its URL. */
  serve(listener: RequestListener): Promise<string>;
  close(): Promise<void>;
}

export async function createDoctorFixture(): Promise<DoctorFixture> {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-doctor-'));
  await mkdir(join(directory, 'data'), { mode: 0o700 });
  const keyFile = join(directory, 'cluster.key');
  await writeFile(keyFile, generateClusterKey(createSeededRandom(7)));
  await chmod(keyFile, 0o600);
  const closes: (() => Promise<unknown>)[] = [];
  return {
    directory,
    examinedHost: (flags = {}, more = {}) => ({
      config: loadConfig({
        flags: {
          'node.dataDirectory': join(directory, 'data'),
          'network.clusterKeyFile': keyFile,
          'network.listen': '/ip4/127.0.0.1/tcp/0',
          'cache.maxBytes': '10MB',
          ...flags,
        },
      }),
      role: undefined,
      daemon: undefined,
      clock: systemClock,
      random: createSeededRandom(3),
      root: '/',
      keys: keyReader,
      ...more,
    }),
    async serve(listener) {
      const server = createServer(listener);
      await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
      closes.push(() => new Promise((resolve) => server.close(resolve)));
      return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    },
    async close() {
      await Promise.all(closes.map((close) => close()));
      // Retry, because a check that timed out may still be writing to the directory.
      await rm(directory, { recursive: true, maxRetries: 20, retryDelay: 250 });
    },
  };
}

/** Returns the facts about a healthy daemon that has been running for an hour. */
export function healthyDaemon(more: Partial<DaemonFacts> = {}): DaemonFacts {
  return {
    version: '0.1.0',
    uptimeMs: 3_600_000,
    addresses: [],
    members: [],
    tracker: null,
    setAside: [],
    strangers: [],
    unreachable: new Map(),
    banned: [],
    dataFinding: undefined,
    limits: { originBytesPerSecond: 100e6, originReads: null },
    originBudget: undefined,
    cachedBytes: 0,
    maxBytes: 10e6,
    pinnedPacks: 0,
    checks: new Map(),
    ...more,
  };
}

export async function findingsFor(
  examinedHost: ExaminedHost,
  check: string,
  isThorough = false,
): Promise<readonly Finding[]> {
  const { findings } = await examine(examinedHost, { isThorough });
  return findings.filter((finding) => finding.check === check);
}
