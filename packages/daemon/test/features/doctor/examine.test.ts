import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { chmod, mkdir, readFile, writeFile } from 'node:fs/promises';
import { createServer as createHttpsServer } from 'node:https';
import { createServer } from 'node:net';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { createVirtualClock, inForeignDirectory, systemClock } from '@quarry/runtime';
import { SwarmError } from '@quarry/network';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { checkDisk } from '../../../src/features/doctor/checks/disk.ts';
import { checkBudget, checkOrigin, describeGlance } from '../../../src/features/doctor/checks/glance.ts';
import { encodeHostKey } from '@quarry/network';
import { newCredentials } from '../../../../network/test/nodes.ts';
import { checkExposure } from '../../../src/features/doctor/checks/trust.ts';
import { examine } from '../../../src/features/doctor/examine.ts';
import type { DaemonFacts, MemberFacts } from '../../../src/features/doctor/host.ts';
import { version } from '../../../src/version.ts';
import { createDoctorFixture, findingsFor, healthyDaemon } from './doctor-fixture.ts';
import type { DoctorFixture } from './doctor-fixture.ts';

const PEER = '12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo';

describe('quarry doctor', () => {
  let fixture: DoctorFixture;
  beforeAll(async () => {
    fixture = await createDoctorFixture();
  });
  afterAll(() => fixture.close());
  const member = (more: Partial<MemberFacts> = {}): MemberFacts => ({
    peer: PEER,
    role: 'node',
    zone: 'default',
    addresses: [],
    version,
    ...more,
  });

  test('trusts origin.caFile when no daemon is running', async () => {
    const certFile = join(fixture.directory, 'glance.crt');
    const keyFile = join(fixture.directory, 'glance.key');
    const request = 'req -x509 -newkey ed25519 -nodes -subj /CN=glance -addext subjectAltName=IP:127.0.0.1'.split(' ');
    execFileSync('openssl', [...request, '-keyout', keyFile, '-out', certFile], { stdio: 'ignore' });
    const keys = { cert: await readFile(certFile), key: await readFile(keyFile) };
    const server = createHttpsServer(keys, (_, response) => response.writeHead(300).end());
    onTestFinished(() => void server.close());
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const glance = { 'gateway.glance': `https://127.0.0.1:${(server.address() as AddressInfo).port}` };
    const probe = (flags: object) => describeGlance(fixture.examinedHost(flags), new AbortController());

    expect(await probe(glance)).toMatchObject({ kind: 'silent', why: 'DEPTH_ZERO_SELF_SIGNED_CERT' });
    expect(await probe({ ...glance, 'origin.caFile': certFile })).toMatchObject({ kind: 'answered', status: 300 });
  });

  test('reports a hung image directory before "quarry status" times out', async () => {
    const hung = Promise.withResolvers<void>();
    onTestFinished(() => hung.resolve());
    for (let i = 0; i < 4; i += 1) void inForeignDirectory(fixture.directory, () => hung.promise);
    const clock = createVirtualClock();
    const found = checkOrigin({
      ...fixture.examinedHost({ 'origin.kind': 'directory', 'origin.path': fixture.directory }),
      clock,
    });
    await clock.advance(2500);
    expect(await found).toMatchObject([{ level: 'warning', message: expect.stringContaining('is not responding') }]);
  });

  test('runs the checks contributed by other features', async () => {
    const finding = { check: 'of-a-feature', level: 'warning', message: 'a problem', advice: 'Fix it.' } as const;
    const daemon = healthyDaemon({ checks: new Map([['of-a-feature', async () => [finding]]]) });
    expect(await findingsFor(fixture.examinedHost({}, { daemon }), 'of-a-feature')).toEqual([finding]);
  });

  test('finds no problems on a healthy host, and gives each passed check a name and a message but no advice', async () => {
    const glance = await fixture.serve((_, response) => response.writeHead(300).end('{"versions":[]}'));
    const daemon = healthyDaemon({
      version,
      members: [member({ role: 'seeder' }), member({ role: 'seeder' })],
    });
    const data = join(fixture.directory, 'joined');
    await mkdir(data, { mode: 0o700 });
    await writeFile(join(data, 'host.key'), encodeHostKey(await newCredentials()), { mode: 0o600 });
    const flags = {
      'node.dataDirectory': data,
      'network.clusterKeyFile': join(data, 'cluster.key'),
      'gateway.listen': '127.0.0.1:0',
      'gateway.glance': glance,
      'limits.originBytesPerSecond': '100MB/s',
    };
    const { level, findings } = await examine(fixture.examinedHost(flags, { daemon, role: 'node' }), {
      isThorough: true,
    });
    const ofMachine = ['disk-space', 'file-descriptors', 'file-system'];
    const problems = findings.filter((finding) => finding.level !== 'ok' && !ofMachine.includes(finding.check));
    expect(problems).toEqual([]);
    expect(['ok', 'warning']).toContain(level);
    for (const { check, message, advice, level: its } of findings) {
      expect(check).toMatch(/^[a-z]+(-[a-z]+)*$/);
      expect(message).not.toBe('');
      expect(advice === '').toBe(its === 'ok');
    }
    expect(findings.map(({ check }) => check)).toEqual(
      expect.arrayContaining(['clock', 'key', 'file-system', 'glance', 'members', 'versions']),
    );
  });

  test.each([
    [0o644, 'other users can read'],
    [0o600, 'has not joined a cluster'],
  ])('reports a cluster key file that is world-readable or missing (mode %o)', async (mode, message) => {
    const file = join(fixture.directory, `key-${mode}`);
    if (mode === 0o644) {
      await writeFile(file, 'quarry-cluster-key-v1:whatever');
      await chmod(file, mode);
    }
    const [finding] = await findingsFor(fixture.examinedHost({ 'network.clusterKeyFile': file }), 'key');
    expect(finding).toMatchObject({ level: 'error' });
    expect(finding?.message).toContain(message);
    expect(finding?.message + finding!.advice).not.toContain('whatever');
  });

  test.each([false, true])('warns about a node that holds the cluster key (joined: %s)', async (hasJoined) => {
    const data = join(fixture.directory, `joined-${hasJoined}`);
    await mkdir(data, { mode: 0o700 });
    if (hasJoined) await writeFile(join(data, 'host.key'), encodeHostKey(await newCredentials()), { mode: 0o600 });
    const node = fixture.examinedHost({ 'node.dataDirectory': data }, { daemon: healthyDaemon(), role: 'node' });
    const findings = await findingsFor(node, 'key');
    expect(findings.map(({ level }) => level)).toEqual(['ok', 'warning']);
  });

  test('reports an identity file that other users can read', async () => {
    const data = join(fixture.directory, 'loose');
    await mkdir(data, { mode: 0o700 });
    await writeFile(join(data, 'identity.key'), 'x', { mode: 0o644 });
    const [finding] = await findingsFor(fixture.examinedHost({ 'node.dataDirectory': data }), 'identity');
    expect(finding).toMatchObject({ level: 'error', message: expect.stringContaining('mode 644') });
  });

  test('reports a port that is already in use, and a running daemon that is unreachable on its port', async () => {
    const other = createServer();
    await new Promise<void>((resolve) => other.listen(0, '127.0.0.1', resolve));
    const { port } = other.address() as AddressInfo;
    const flags = { 'network.listen': `/ip4/127.0.0.1/tcp/${port}`, 'network.bulkListen': '/ip4/127.0.0.1/tcp/0' };
    const [taken] = await findingsFor(fixture.examinedHost(flags), 'ports');
    expect(taken).toMatchObject({
      level: 'error',
      message: expect.stringContaining(`127.0.0.1:${port} (network.listen): EADDRINUSE`),
    });
    expect(taken?.advice).toContain(`:${port}`);
    const running = fixture.examinedHost(flags, { daemon: healthyDaemon() });
    expect(await findingsFor(running, 'ports')).toMatchObject([{ level: 'ok' }]);
    await new Promise((resolve) => other.close(resolve));
    expect(await findingsFor(running, 'ports')).toMatchObject([
      { level: 'error', message: expect.stringContaining('ECONNREFUSED') },
    ]);
  });

  test('reports an unreachable Glance and a rejected token, without revealing the token', async () => {
    const gone = await findingsFor(
      fixture.examinedHost({ 'origin.kind': 'glance', 'origin.url': 'http://127.0.0.1:9' }),
      'glance',
    );
    expect(gone).toMatchObject([{ level: 'error', message: expect.stringContaining('ECONNREFUSED') }]);
    const tokenFile = join(fixture.directory, 'token');
    await writeFile(tokenFile, 'gAAAA-secret\n');
    const tokens: unknown[] = [];
    const url = await fixture.serve((request, response) => {
      tokens.push(request.headers['x-auth-token']);
      response.writeHead(request.url === '/' ? 300 : 401).end();
    });
    const flags = { 'origin.kind': 'glance', 'origin.url': url, 'origin.tokenFile': tokenFile };
    const { findings } = await examine(fixture.examinedHost(flags), { isThorough: false });
    expect(tokens).toEqual([undefined, 'gAAAA-secret']);
    expect(findings.find(({ check }) => check === 'glance-token')).toMatchObject({ level: 'error' });
    expect(findings.find(({ check }) => check === 'glance')).toMatchObject({ level: 'ok' });
    expect(JSON.stringify(findings)).not.toContain('gAAAA');
    const lost = await findingsFor(
      fixture.examinedHost({ ...flags, 'origin.tokenFile': `${tokenFile}.lost` }),
      'glance-token',
    );
    expect(lost).toMatchObject([{ level: 'error', message: expect.stringContaining('origin.tokenFile') }]);
  });

  test('reports a hung Glance and still completes the other checks', async () => {
    const url = await fixture.serve(() => {});
    // Shorten the Glance timeout, and lengthen all others.
    const after = (ms: number, then: () => void) => systemClock.after(ms < 10_000 ? ms / 50 : 10 * ms, then);
    const clock = { ...systemClock, after };
    const examinedHost = fixture.examinedHost({ 'origin.kind': 'glance', 'origin.url': url }, { clock });
    const { findings } = await examine(examinedHost, { isThorough: false });
    expect(findings.filter(({ check }) => ['glance', 'clock'].includes(check))).toMatchObject([
      { check: 'clock', level: 'ok' },
      { level: 'warning', message: expect.stringContaining('did not respond') },
    ]);
    expect(findings.find(({ check }) => check === 'key')).toMatchObject({ level: 'ok' });
  });

  test.each([
    [2000, 'ok'],
    [9000, 'warning'],
    [-40_000, 'error'],
  ] as const)('rates a clock skew of %i ms from Glance as %s, until the clock is corrected', async (skewMs, level) => {
    const url = await fixture.serve((_, response) => response.writeHead(300).end());
    let aheadMs: number = skewMs;
    const clock = { ...systemClock, wallMs: () => systemClock.wallMs() + aheadMs };
    const examinedHost = fixture.examinedHost(
      { 'origin.kind': 'glance', 'origin.url': url },
      { clock, daemon: healthyDaemon({ members: [member()] }) },
    );
    expect(await findingsFor(examinedHost, 'clock')).toMatchObject([{ level }]);
    aheadMs = 0;
    expect(await findingsFor(examinedHost, 'clock')).toMatchObject([{ level: 'ok' }]);
  });

  test('reports missing peers, a default zone, mixed versions, and a Glance read limit that no host grants', async () => {
    const bootstrap = { 'network.bootstrap': `/ip4/127.0.0.1/tcp/9/p2p/${PEER}` };
    expect(await findingsFor(fixture.examinedHost(bootstrap, { daemon: healthyDaemon() }), 'members')).toMatchObject([
      { level: 'error', message: 'no other hosts are connected' },
    ]);
    expect(
      await findingsFor(fixture.examinedHost(bootstrap, { daemon: healthyDaemon({ uptimeMs: 3000 }) }), 'members'),
    ).toMatchObject([{ level: 'ok' }]);
    const members = ['rack-1', 'rack-1', 'rack-2'].map((zone) => member({ zone, peer: `x${zone}`, version: '0.0.9' }));
    const daemon = healthyDaemon({
      version,
      members,
      originBudget: {
        grantor: undefined,
        budget: { bytesPerSecond: 5e6, reads: null },
        current: { bytesPerSecond: 1e6, reads: 1 },
        takenBytes: 0,
      },
    });
    const flags = { 'limits.originBytesPerSecond': '100MB/s' };
    const { findings } = await examine(fixture.examinedHost(flags, { daemon, role: 'node' }), { isThorough: false });
    const warnings = findings.filter(({ level }) => level === 'warning').map(({ check }) => check);
    expect(warnings).toEqual(expect.arrayContaining(['zone', 'versions']));
    expect(findings.filter(({ check }) => check === 'budget').map(({ message }) => message)).toEqual([
      expect.stringContaining('no host is granting'),
      expect.stringContaining('4.77 MiB/s'),
    ]);
  });

  test.for([
    ['node', ['seeder'], true],
    ['seeder', ['node'], true],
    ['seeder', ['seeder'], false],
    ['node', ['seeder', 'seeder'], false],
  ] as const)(
    'recommends a second seeder only if there is just one, without a warning (role: %s, peers: %j, advised: %s)',
    async ([role, others, isAdvised]) => {
      const daemon = healthyDaemon({ members: others.map((other) => member({ role: other })) });
      const advice = { level: 'ok', advice: expect.stringContaining('second seeder') };
      expect(await findingsFor(fixture.examinedHost({}, { daemon, role }), 'seeders')).toMatchObject(
        isAdvised ? [advice] : [],
      );
    },
  );

  test('identifies the tracker, and warns about a fallback tracker or a host that is suspended as a source', async () => {
    const tracker = { peer: PEER, host: 'compute-3', isFallback: false };
    const found = (more: object, check: string) =>
      findingsFor(
        fixture.examinedHost({}, { daemon: healthyDaemon({ members: [member({})], tracker, ...more }) }),
        check,
      );
    expect(await found({}, 'tracker')).toMatchObject([{ level: 'ok', message: 'compute-3 is the tracker' }]);
    expect(await found({ tracker: { ...tracker, isFallback: true } }, 'tracker')).toMatchObject([{ level: 'warning' }]);
    expect(
      await found({ setAside: [{ peer: 'id', host: 'compute-9', reason: 'it is slow' }] }, 'set-aside'),
    ).toMatchObject([{ level: 'warning', message: 'compute-9 is temporarily suspended as a source: it is slow' }]);
  });

  test('reports incoming and outgoing connections that fail because the peer belongs to another cluster', async () => {
    const otherKey = new SwarmError('SWARM_OTHER_CLUSTER', 'x');
    const daemon = healthyDaemon({
      unreachable: new Map([['/ip4/10.0.0.5/tcp/4747/p2p/x', otherKey]]),
      strangers: [
        { host: '10.0.0.7', attempts: 3, agoMs: 12_000 },
        { host: '10.0.0.8', attempts: 1, agoMs: 3_600_000 },
      ],
    });
    const found = await findingsFor(fixture.examinedHost({}, { daemon }), 'connections');
    expect(found).toMatchObject([
      { level: 'error', message: 'the seeder at 10.0.0.5:4747 and this host belong to different clusters' },
      { level: 'warning', message: '10.0.0.7 tried to connect 12.0 s ago without a certificate for this cluster' },
    ]);
  });

  test('does not treat a Glance read limit that was set at run time as a misconfiguration', async () => {
    const daemon = healthyDaemon({
      limits: { originBytesPerSecond: 10e6, originReads: null },
      originBudget: {
        grantor: 'x',
        budget: { bytesPerSecond: 10e6, reads: null },
        current: { bytesPerSecond: 1e6, reads: 1 },
        takenBytes: 0,
      },
    });
    expect(await findingsFor(fixture.examinedHost({}, { daemon }), 'budget')).toMatchObject([
      { level: 'ok', message: expect.stringContaining('the cluster-wide limit on reads from Glance is 9.54 MiB/s') },
    ]);
  });

  test('reports unreachable cluster members and bootstrap addresses', async () => {
    const members = Array.from({ length: 6 }, (_, index) =>
      member({ peer: `p${index}`, addresses: ['/ip4/127.0.0.1/tcp/9/p2p/x'] }),
    );
    const daemon = healthyDaemon({
      members,
    });
    const message = (await findingsFor(fixture.examinedHost({}, { daemon }), 'reachability', true)).map(
      (finding) => finding.message,
    );
    expect(message).toEqual([expect.stringContaining('cannot connect to 6 of 6 other hosts')]);
    const bootstrap = { 'network.bootstrap': `/ip4/127.0.0.1/tcp/9/p2p/${PEER}` };
    expect(await findingsFor(fixture.examinedHost(bootstrap), 'bootstrap', true)).toMatchObject([{ level: 'error' }]);
  });

  test('reports implausible limits and insecure gateway settings', async () => {
    const flags = {
      'gateway.listen': '0.0.0.0:9292',
      'gateway.glance': 'http://glance.example.net:9292',
      'limits.originBytesPerSecond': '50kB/s',
      'cache.maxBytes': '8000TB',
    };
    const examinedHost = fixture.examinedHost(flags, { root: fixture.directory });
    const exposed = await checkExposure(examinedHost);
    expect(exposed.map(({ message }) => message)).toEqual([
      expect.stringContaining('0.0.0.0:9292'),
      expect.stringContaining('glance.example.net'),
    ]);
    expect(await checkBudget(examinedHost)).toMatchObject([
      { level: 'warning', message: expect.stringContaining('48.8 KiB/s') },
    ]);
    expect((await checkDisk(examinedHost))[0]).toMatchObject({
      level: 'warning',
      message: expect.stringContaining('cache.maxBytes'),
    });
  });

  test.each([
    [null, 100e6, 'ok', '95.4 MiB/s'],
    [null, 5000, 'warning', 'the cluster-wide limit on reads from Glance is only 4.88 KiB/s'],
    [50e6, 100e6, 'warning', '47.7 MiB/s on this host'],
  ])(
    'checks the Glance read limit on a node whose own limit is %s and whose cluster-wide limit is %i',
    async (own, signed, level, text) => {
      const budget = { bytesPerSecond: signed, reads: null };
      const originBudget = { budget, grantor: 'seeder' } as DaemonFacts['originBudget'];
      const daemon = healthyDaemon({ limits: { originBytesPerSecond: own, originReads: null }, originBudget });
      expect(await checkBudget(fixture.examinedHost({}, { daemon }))).toMatchObject([
        { level, message: expect.stringContaining(text) },
      ]);
    },
  );

  test('reports a missing origin directory', async () => {
    const flags = { 'origin.kind': 'directory', 'origin.path': join(fixture.directory, 'unmounted') };
    expect(await findingsFor(fixture.examinedHost(flags), 'origin')).toMatchObject([
      { level: 'error', message: expect.stringContaining('ENOENT') },
    ]);
  });

  test('rejects with the abort reason if the signal is aborted', async () => {
    const reason = new Error('enough');
    await expect(
      examine(fixture.examinedHost(), { isThorough: false, signal: AbortSignal.abort(reason) }),
    ).rejects.toBe(reason);
  });
});
