// Tests that the gateway address responds whenever Glance is up, regardless of the node's state. The oracle test checks
// the same with Nova.
import { randomUUID } from 'node:crypto';
import { mkdir, readFile, rm, utimes, writeFile } from 'node:fs/promises';
import { createServer } from 'node:https';
import { join } from 'node:path';
import { showHealth, showStatus } from '@quarry/daemon';
import {
  createCluster,
  createStandbyHost,
  findFreePort,
  runToEnd,
  type Cluster,
  type Member,
  type StandbyHost,
} from '@quarry/rig';
import { rootCertificates } from 'node:tls';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { query } from '../../packages/gateway/test/support/start-gateway.ts';
import { describeWith } from '../setup/describe-with.ts';
import { originBytesOf } from './support/daemon-steps.ts';
import { newImage, startSmallGlance, type SmallGlance } from './support/small-glance.ts';

const instance = randomUUID();
const image = { ...newImage(2), fields: { name: 'vm-shelved', instance_uuid: instance } };
const large = newImage(32);
const headers = { 'x-auth-token': 'any', 'x-openstack-request-id': 'req-1', connection: 'close' };

let cluster: Cluster;
let glance: SmallGlance;
beforeAll(async () => {
  cluster = await createCluster();
  glance = await startSmallGlance([image, large]);
});
afterAll(async () => {
  await cluster.stop();
  glance.stop();
});

async function expectImage({ url }: StandbyHost): Promise<void> {
  expect(image.bytes.equals((await query(url, `/v2/images/${image.id}/file`, { headers })).body)).toBe(true);
}

/** Downloads the image, and resolves to true if the node served it, or false if the standby did. */
async function isServedBy(node: Member, host: StandbyHost): Promise<boolean> {
  const before = await originBytesOf(node);
  await expectImage(host);
  return (await originBytesOf(node)) > before;
}

const warningsOf = async ({ client }: Member): Promise<string> =>
  (await client.call(showStatus)).warnings.map(({ message }) => message).join('\n');

test.for([true, false])(
  'hands the gateway address back and forth between node and standby (systemd holds the socket: %s)',
  async (hasSocket) => {
    await using host = await createStandbyHost(cluster, `turns-${hasSocket}`, { hasSocket });
    for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
      const node = await host.startNode(glance.url);
      for (let turn = 0; turn < 5; turn += 1) expect(await isServedBy(node, host)).toBe(true);
      await node.kill(signal);
      // Without socket activation the port is closed briefly, in which case Nova retries.
      if (!hasSocket) await expect.poll(() => query(host.url, '/', { headers })).toBeDefined();
      await expectImage(host);
    }
  },
);

test('keeps the last known good settings, even across a reboot, and reports invalid ones in status and doctor', async () => {
  await using host = await createStandbyHost(cluster, 'settings');
  await (await host.startNode(glance.url)).kill('SIGTERM');
  const nowhere = `http://127.0.0.1:${await findFreePort()}`;
  await expect(host.startNode(nowhere, ['--listen', '/nonsense'])).rejects.toThrow('invalid address');
  const node = await host.startNode(nowhere);
  expect(await warningsOf(node)).toContain(`cannot find Glance at ${nowhere}`);
  await expectImage(host);
  await node.kill();
  await host.restartStandby();
  await expectImage(host);

  const passthrough = "is in passthrough mode, forwarding Nova's requests to Glance, because";
  expect(await host.run('status')).toMatchObject({
    code: 4,
    err: expect.stringContaining(`${passthrough} the node daemon is not running`),
  });
  const file = join(cluster.root, 'wrong.toml');
  await writeFile(file, '[cache]\nmaxBites = "1GiB"\n');
  const { code, out } = await host.run('doctor', '--json', '--config', file);
  expect([code, out]).toEqual([2, expect.stringMatching(`${passthrough} its settings are invalid.*maxBites`)]);
});

test('switches the standby to a new Glance URL at which Glance responds', async () => {
  await using host = await createStandbyHost(cluster, 'moved');
  await (await host.startNode(`http://127.0.0.1:${await findFreePort()}`)).kill('SIGTERM');
  await (await host.startNode(glance.url)).kill('SIGTERM');
  await expectImage(host);
});

describeWith(['openssl'], 'the standby', () => {
  test('reaches Glance over TLS with the latest contents of a CA file that has been removed', async () => {
    const [key, cert] = [join(cluster.root, 'key.pem'), join(cluster.root, 'cert.pem')];
    const request = 'req -x509 -newkey ed25519 -nodes -subj /CN=glance -addext subjectAltName=IP:127.0.0.1';
    await runToEnd(['openssl', ...request.split(' '), '-keyout', key, '-out', cert]);
    await using server = createServer({ key: await readFile(key), cert: await readFile(cert) }, (_, response) =>
      response.end(),
    );
    const port = await findFreePort();
    server.listen(port, '127.0.0.1');
    await using host = await createStandbyHost(cluster, 'tls');
    const caFile = join(cluster.root, 'ca.pem');
    const [earlier = '', latest] = [rootCertificates[0], await readFile(cert, 'utf8')];
    const readCopy = () => readFile(join(cluster.root, 'tls-standby/authorities.pem'), 'utf8');
    await writeFile(caFile, earlier);
    const node = await host.startNode(`https://127.0.0.1:${port}`, ['--glance-ca-file', caFile]);
    await expect.poll(readCopy).toBe(earlier);
    await writeFile(caFile, latest);
    await expect.poll(readCopy).toBe(latest);
    await rm(caFile);
    await node.kill();
    expect((await query(host.url, '/v2/images', { headers })).status).toBe(200);
  });
});

test('sends new connections to the standby while the node is frozen, and to the node again once it resumes', async () => {
  await using host = await createStandbyHost(cluster, 'frozen');
  const node = await host.startNode(glance.url);
  node.process.signal('SIGSTOP');
  await expectImage(host);
  expect((await host.run('status')).err).toContain('the node daemon is not responding');
  node.process.signal('SIGCONT');
  await expect.poll(() => isServedBy(node, host)).toBe(true);
  await node.kill();
});

test('withholds requests from a node that has crashed twice, unless no standby is running', async () => {
  await using host = await createStandbyHost(cluster, 'crashing');
  for (let crash = 0; crash < 2; crash += 1) await (await host.startNode(glance.url)).kill();
  const instances = join(cluster.root, 'crashing-instances');
  const node = await host.startNode(glance.url, ['--unshelve-instances', instances]);
  await mkdir(join(instances, randomUUID()), { recursive: true });
  expect(await isServedBy(node, host)).toBe(false);
  await mkdir(join(instances, '_base'));
  await writeFile(join(instances, '_base', 'a'.repeat(40)), 'through the standby');
  expect(await warningsOf(node)).toContain('has crashed repeatedly');
  await host.standby().kill();
  await expect.poll(() => warningsOf(node)).not.toContain('has crashed repeatedly');
  expect(JSON.stringify(await node.client.call(showHealth))).not.toContain('bypassing the gateway');
  expect(await isServedBy(node, host)).toBe(true);
  await node.kill();
});

test("limits the standby to the host's share of the read limit, and rejects an unshelve over a stale disk", async () => {
  await using host = await createStandbyHost(cluster, 'safe');
  const instances = join(cluster.root, 'instances');
  const node = await host.startNode(glance.url, ['--unshelve-instances', instances, '--origin-rate', '1MiB/s']);
  await node.kill('SIGTERM');
  const show = () => query(host.url, `/v2/images/${image.id}`, { headers });
  expect((await show()).status).toBe(200);
  const beganMs = performance.now();
  await expectImage(host);
  expect(performance.now() - beganMs, 'a slower machine can only increase this time').toBeGreaterThan(1000);

  await mkdir(join(instances, instance), { recursive: true });
  await writeFile(join(instances, instance, 'disk'), 'old');
  await utimes(join(instances, instance, 'disk'), 1, 1);
  expect(String((await show()).body)).toContain('a failed unshelve left a stale disk');
});

test("continues a download that started on the standby at the cluster's rate limit once the node is back", async () => {
  await using host = await createStandbyHost(cluster, 'limited');
  // At this share of the rate limit, the download would take four minutes.
  await (await host.startNode(glance.url, ['--origin-rate', '128KiB/s'])).kill('SIGTERM');
  const response = await fetch(`${host.url}/v2/images/${large.id}/file`);
  const body = response.arrayBuffer();
  const log = join(cluster.root, 'limited.log');
  const node = await host.startNode(glance.url, ['--origin-rate', '16MiB/s', '--log-level', 'info'], log);
  expect(large.bytes.equals(Buffer.from(await body))).toBe(true);

  const countGranted = async (): Promise<number> => {
    const grants = (await readFile(log, 'utf8')).match(/(?<=grantedBytes\D+)\d+/g) ?? [];
    return grants.reduce((sum, bytes) => sum + Number(bytes), 0);
  };
  await expect
    .poll(countGranted, { message: 'the node accounted for the bytes' })
    .toBeGreaterThan(large.bytes.length / 2);
  expect(glance.readsOf(large)).toBe(1);
  await node.kill();
});

test('the standby uses little memory, and exits for an upgrade only when Nova is not using it', async () => {
  await using host = await createStandbyHost(cluster, 'upgraded');
  await (await host.startNode(glance.url)).kill('SIGTERM');
  host.standby().signal('SIGHUP');
  await expectImage(host);
  const status = await readFile(`/proc/${host.standby().pid}/status`, 'utf8');
  // Count only anonymous memory. The remaining pages are Node.js code, which the standby shares with the node.
  expect(Number(/RssAnon:\s+(\d+)/.exec(status)?.[1])).toBeLessThan(50 * 1024);
  const node = await host.startNode(glance.url);
  await host.standby().ended;
  expect(await isServedBy(node, host)).toBe(true);
  await node.kill();
});
