// Real daemons reach Glance through a TLS proxy whose CA is replaced while they are running.
import { appendFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { showJoinToken } from '@quarry/daemon';
import {
  createCa,
  createCluster,
  createStandbyHost,
  startGlanceSeeder,
  startTlsFront,
  type Cluster,
} from '@quarry/rig';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { query } from '../../packages/gateway/test/support/start-gateway.ts';
import { describeWith } from '../setup/describe-with.ts';
import { newImage, startSmallGlance, type SmallGlance } from './support/small-glance.ts';

const headers = { 'x-auth-token': 'any', connection: 'close' };
const [first, second] = [newImage(2), newImage(2)];
const UNTRUSTED = 'has a certificate that this host does not trust';

describeWith(['openssl'], 'a cloud with a private CA', () => {
  let cluster: Cluster;
  let glance: SmallGlance;
  beforeAll(async () => {
    cluster = await createCluster({ daemons: 'in-process' });
    glance = await startSmallGlance([first, second]);
  });
  afterAll(async () => {
    await cluster.stop();
    glance.stop();
  });

  test('node, seeder and standby accept a new CA without a restart, and commands report an untrusted certificate', async () => {
    const [old, next, third] = [createCa('old'), createCa('next'), createCa('third')];
    const caFile = join(cluster.root, 'ca.pem');
    await writeFile(caFile, old.pem);
    await using front = await startTlsFront(glance.url, old);
    const trusting = ['--glance-ca-file', caFile];
    const seeder = await startGlanceSeeder(cluster, front.url, { flags: trusting });
    await using host = await createStandbyHost(cluster, 'host');
    const node = await host.startNode(front.url, [...trusting, ...seeder.joining]);
    const download = ({ id }: typeof first) => query(host.url, `/v2/images/${id}/file`, { headers });
    expect(first.bytes.equals((await download(first)).body)).toBe(true);

    await front.restart(next);
    expect((await download(first)).status).toBe(503);
    const doctor = await host.run('doctor', '--quick');
    expect(doctor.code).toBe(2);
    expect(doctor.out.replaceAll(/\s+/g, ' ')).toContain(
      `the gateway returns HTTP 503 to Nova: Glance at ${front.url} ${UNTRUSTED}`,
    );
    await expect.poll(async () => (await host.run('status')).out).toContain('the gateway returns HTTP 503 to Nova');

    await appendFile(caFile, next.pem);
    await seeder.seed(second.id, { getsRawImage: false });
    expect(second.bytes.equals((await download(second)).body)).toBe(true);
    expect((await host.run('doctor', '--quick')).out).not.toContain('the gateway returns');

    await node.kill();
    expect(first.bytes.equals((await download(first)).body)).toBe(true);
    await appendFile(caFile, third.pem);
    await front.restart(third);
    expect(second.bytes.equals((await download(second)).body)).toBe(true);

    const { token } = await seeder.client.call(showJoinToken, {});
    const files = ['--config', join(cluster.root, 'new.toml'), '--data', join(cluster.root, 'new')];
    const joined = await cluster.run('join', token, ...files, '--no-start', '--glance', front.url, '--fast-unshelve');
    expect(joined.err).toMatch(/does not trust the TLS certificate.*\n.*ECONNREFUSED.*\n.*unable to verify/);
    expect(joined.err + doctor.out).not.toContain('--use-system-ca');
  });
});
