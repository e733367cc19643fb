import { mkdir, rm, symlink, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { routeOf } from '@quarry/nova/host';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { checkNova, checkRouteErrors } from '../../../src/features/doctor/checks/nova.ts';
import { findProxyWarnings } from '../../../src/features/join/check-host.ts';
import { findNovaUse } from '../../../src/features/removal/find-nova-use.ts';
import { createDoctorFixture } from './doctor-fixture.ts';
import type { DoctorFixture } from './doctor-fixture.ts';

const GATEWAY = { 'gateway.listen': '127.0.0.1:9292', 'gateway.glance': 'http://controller:9292' };
const ADVICE = 'endpoint_override = http://127.0.0.1:9292';

let fixture: DoctorFixture;
beforeEach(async () => {
  fixture = await createDoctorFixture();
});
afterEach(() => fixture.close());

async function write(file: string, text: string): Promise<void> {
  const path = join(fixture.directory, 'etc/nova', file);
  await mkdir(dirname(path), { recursive: true });
  await writeFile(path, text);
}
const check = (flags: Parameters<DoctorFixture['examinedHost']>[0] = GATEWAY) =>
  checkNova(fixture.examinedHost(flags, { root: fixture.directory }), { signal: new AbortController().signal });

test.for([
  'endpoint_override = http://127.0.0.1:9292',
  'endpoint_override = "http://localhost:9292/"',
  'endpoint_override=http://127.0.0.1:9292/v2\napi_servers =',
])('accepts the [glance] settings %j', async (lines) => {
  await write('nova.conf', `[glance]\n${lines}`);
  expect(await check()).toMatchObject([{ level: 'ok' }]);
  expect(await check({ ...GATEWAY, 'gateway.listen': '0.0.0.0:9292' })).toMatchObject([{ level: 'ok' }]);
});

test.for([
  [`#${ADVICE}`, 'warning', 'is not set'],
  [`[cinder]\n${ADVICE}`, 'warning', 'is not set'],
  [`${ADVICE}\napi_servers = http://controller:9292`, 'warning', 'api_servers'],
  [`${ADVICE}\nenable_rbd_download = True`, 'warning', 'Ceph'],
  [`${ADVICE} # Quarry`, 'error', 'not a URL'],
  ['endpoint_override = 127.0.0.1:9292', 'error', 'not a URL'],
  ['endpoint_override = https://127.0.0.1:9292', 'error', 'the gateway is at'],
  [`${ADVICE}/image`, 'error', 'the gateway is at'],
  ['endpoint_override = http://127.0.0.1:1', 'error', 'ECONNREFUSED'],
] as const)(
  'reports the [glance] settings %j, and suggests the correct endpoint_override',
  async ([lines, level, message]) => {
    await write('nova.conf', `[glance]\n${lines}`);
    expect(await check()).toMatchObject([
      { level, message: expect.stringContaining(message), advice: expect.stringContaining(ADVICE) },
    ]);
  },
);

test('warns about [glance] timeout in addition to other findings, but not about an empty or unrelated one', async () => {
  const timeout = { level: 'warning', message: expect.stringMatching(/\[glance\] timeout .* 60 s/) };
  await write('nova.conf', `[glance]\n${ADVICE}\ntimeout = 60`);
  expect(await check()).toMatchObject([{ level: 'ok' }, timeout]);
  await write('nova.conf', '[glance]\ntimeout = 60');
  expect(await check()).toMatchObject([{ message: expect.stringContaining('is not set') }, timeout]);
  await write('nova.conf', `[glance]\n${ADVICE}\ntimeout =\n#timeout = 60\n[neutron]\ntimeout = 60`);
  expect(await check()).toMatchObject([{ level: 'ok' }]);
});

test('the removal check reports only the nova.conf line that points to the gateway, directly or through a proxy', async () => {
  const proxy = await fixture.serve((_, response) =>
    response.writeHead(200, { 'content-type': 'text/plain', 'content-length': 0 }).end(),
  );
  const glance = await fixture.serve((_, response) => response.writeHead(300).end());
  const findUse = async (lines: string): Promise<string[]> => {
    await write('nova.conf', `[glance]\n${lines}`);
    return await findNovaUse(fixture.examinedHost(GATEWAY, { root: fixture.directory }), new AbortController());
  };
  for (const line of [ADVICE, `endpoint_override = ${proxy}`, `api_servers = ${glance}, http://localhost:9292`])
    expect(await findUse(line)).toEqual([expect.stringContaining(`Remove "${line}"`)]);
  for (const lines of [`#${ADVICE}`, `endpoint_override = ${glance}`, `${ADVICE}\napi_servers = ${glance}`])
    expect(await findUse(lines)).toEqual([]);
});

test('a file in nova.conf.d overrides nova.conf', async () => {
  await write('nova.conf', '[glance]\nendpoint_override = http://127.0.0.1:1');
  await write('nova.conf.d/quarry.conf', `[glance]\n${ADVICE}`);
  expect(await check()).toMatchObject([{ level: 'ok' }]);
});

test('accepts a different endpoint if it reaches a gateway, and warns if it reaches Glance directly', async () => {
  const proxy = await fixture.serve((_, response) =>
    response.writeHead(200, { 'content-type': 'text/plain', 'content-length': 0 }).end(),
  );
  await write('nova.conf', `[glance]\nendpoint_override = ${proxy}`);
  expect(await check()).toMatchObject([{ level: 'ok' }]);
  const glance = await fixture.serve((_, response) => response.writeHead(300).end('{"versions":[]}'));
  await write('nova.conf', `[glance]\nendpoint_override = ${glance}`);
  expect(await check()).toMatchObject([
    { level: 'warning', message: expect.stringContaining('is not a Quarry gateway') },
  ]);
  await write('quarry.conf', '[quarry]');
  expect(await check()).toMatchObject([{ level: 'ok' }]);
});

test('warns instead of passing if Nova cannot be found', async () => {
  expect(await check()).toMatchObject([{ level: 'warning', message: expect.stringContaining('cannot check') }]);
});

test('checks each containerized nova-compute process against its own configuration files', async () => {
  await write('nova.conf', `[glance]\n${ADVICE}`);
  const addNova = async (pid: number, lines: string): Promise<void> => {
    await write(`../../proc/${pid}/cmdline`, '/var/lib/kolla/venv/bin/python3\0/var/lib/kolla/venv/bin/nova-compute\0');
    await write(`../../proc/${pid}/environ`, '');
    await write(`../../proc/${pid}/root/etc/nova/nova.conf`, `[glance]\n${lines}`);
    await write(`../../proc/${pid}/status`, `Uid:\t0\t0\n`);
    await write('../../var/lib/nova/instances/compute_nodes', '');
    await rm(join(fixture.directory, `proc/${pid}/root/var`), { force: true });
    await symlink(join(fixture.directory, 'var'), join(fixture.directory, `proc/${pid}/root/var`));
  };
  const bypassed = { level: 'warning', message: expect.stringContaining('api_servers') };
  await addNova(7, `${ADVICE}\napi_servers = http://controller:9292`);
  expect(await check()).toMatchObject([bypassed]);
  await addNova(8, `${ADVICE}\ntimeout = 60`);
  expect(await check()).toContainEqual(expect.objectContaining({ message: expect.stringContaining('timeout') }));
  await addNova(8, ADVICE);
  expect(await check()).toMatchObject([bypassed, { level: 'ok' }]);
  await addNova(7, ADVICE);
  expect(await check()).toMatchObject([{ level: 'ok' }]);
  const startSecondsAgo = (seconds: number) => write('../../proc/stat', `btime ${Date.now() / 1000 - seconds}`);
  await startSecondsAgo(3600);
  expect(await check()).toMatchObject([{ level: 'ok' }, { advice: 'Restart nova-compute.' }]);
  await startSecondsAgo(0);
  await addNova(7, `${ADVICE}\n[DEFAULT]\ninstances_path = /volume`);
  expect(await check()).toMatchObject([
    { level: 'ok' },
    { message: expect.stringMatching(/stale disks .* cannot be detected/) },
  ]);
});

test("join and doctor report a web proxy in Nova's environment before the switch, and doctor afterwards", async () => {
  const startNova = async (noProxy: string, lines: string): Promise<void> => {
    await write('../../proc/7/cmdline', 'nova-compute\0');
    await write('../../proc/7/status', 'Uid:\t0\t0\n');
    await write('../../proc/7/environ', `http_proxy=http://user:hunter2@proxy:3128\0no_proxy=${noProxy}\0`);
    await write('../../proc/7/root/etc/nova/nova.conf', `[glance]\n${lines}`);
  };
  const ofDoctor = async () => (await check()).filter(({ advice }) => advice.includes('no_proxy'));
  const ofJoin = () => findProxyWarnings(fixture.examinedHost({}).config, fixture.directory);
  const advice = expect.stringContaining('Add 127.0.0.1, without a port, to no_proxy');
  for (const lines of ['', 'api_servers = http://controller:9292', 'enable_rbd_download = true']) {
    await startNova('localhost,controller', lines);
    expect(await ofDoctor()).toMatchObject([{ level: 'warning', advice }]);
    expect(await ofJoin()).toEqual([advice]);
  }
  await startNova('localhost,controller', ADVICE);
  expect(await ofDoctor()).toMatchObject([{ level: 'error', advice }]);
  expect(JSON.stringify([await ofDoctor(), await ofJoin()])).not.toContain('hunter2');
  await startNova('localhost', 'endpoint_override = http://localhost:9292');
  expect(await ofDoctor()).toEqual([]);
  await startNova('controller,127.0.0.1', ADVICE);
  expect([...(await ofDoctor()), ...(await ofJoin())]).toEqual([]);
});

test("the daemon reports the settings that make every boot fail, without seeing the proxy's password", async () => {
  const proxy = { http_proxy: 'http://user:hunter2@proxy:3128', OS_PASSWORD: 'hunter2' };
  const errorsOf = (lines: string, environment = {}) => {
    const route = routeOf({ texts: [`[glance]\n${lines}`], unreadable: [], environment }, fixture.directory);
    expect(JSON.stringify(route)).not.toContain('hunter2');
    return checkRouteErrors(fixture.examinedHost(GATEWAY), route, { signal: new AbortController().signal });
  };
  const saying = (text: string) => [{ level: 'error', cause: 'nova-endpoint', message: expect.stringContaining(text) }];
  expect(await errorsOf(ADVICE, proxy)).toMatchObject(saying('web proxy'));
  expect(await errorsOf(`${ADVICE}/image`)).toMatchObject(saying('but the gateway is at'));
  expect(await errorsOf('endpoint_override = 127.0.0.1:9292')).toMatchObject(saying('not a URL'));
  expect(await errorsOf(ADVICE, { ...proxy, no_proxy: '127.0.0.1' })).toEqual([]);
  expect(await errorsOf('', proxy)).toEqual([]);
});

test('reads nova.conf as Nova does, and names a line or a reference that it cannot use', async () => {
  await write('nova.conf', '[DEFAULT]\nmy_ip = 127.0.0.1\n[Glance]\nendpoint_override = http://$my_ip:9292');
  expect(await check()).toMatchObject([{ level: 'ok' }]);
  await write('nova.conf', '[glance]\nendpoint_override = http://$my_ip:9292');
  expect(await check()).toMatchObject([{ level: 'warning', message: expect.stringContaining('does not set') }]);
  await write('nova.conf', `[glance]\n  ${ADVICE}`);
  expect(await check()).toMatchObject([{ level: 'warning', message: expect.stringContaining('line 2 is indented') }]);
});

test('does not require endpoint_override on a host that uses the plug-in or has no gateway', async () => {
  await write('nova.conf', '');
  await write('quarry.conf', '[quarry]');
  expect(await check()).toMatchObject([{ level: 'ok' }]);
  expect(await check({})).toEqual([]);
});

test('reports an unreadable nova.conf instead of treating the setting as missing', async () => {
  await write('nova.conf/a-directory-is-unreadable-for-root-too', '');
  await write('nova-compute.conf', '');
  expect(await check()).toMatchObject([{ level: 'warning', advice: expect.stringContaining('as root') }]);
});

test.for([
  { settings: '', level: 'warning' },
  { settings: 'reserved_host_disk_mb = 1023', level: 'warning' },
  { settings: 'reserved_host_disk_mb = 1024', level: undefined },
  { settings: '[libvirt]\nimages_type = rbd', level: undefined },
])(
  "a cache on the instances' disk requires reserved space in Nova's scheduler: $settings",
  async ({ settings, level }) => {
    await write('../../proc/7/cmdline', 'nova-compute\0');
    await write('../../proc/7/environ', '');
    await write('../../proc/7/status', 'Uid:\t0\t0\n');
    await write('../../proc/7/root/etc/nova/nova.conf', `[glance]\n${ADVICE}\n[DEFAULT]\n${settings}`);
    for (const directory of ['nova/instances', 'quarry']) await write(`../../var/lib/${directory}/file`, '');
    const findings = await check({ ...GATEWAY, 'cache.maxBytes': '1GiB', 'node.dataDirectory': '/var/lib/quarry' });
    expect(findings.find(({ advice }) => advice.includes('"reserved_host_disk_mb = 1024"'))?.level).toBe(level);
  },
);
