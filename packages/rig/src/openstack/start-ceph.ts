/** A real Ceph cluster from Debian's packages, on loopback: one monitor, one in-memory OSD, and no authentication. */
import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { mkdir, writeFile } from 'node:fs/promises';
import { connect } from 'node:net';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { promisify } from 'node:util';
import type { Lifecycle } from '@quarry/runtime';
import { findFreePort } from '../system/free-port.ts';
import { startProcess } from '../system/processes.ts';
import { serviceEnvironment } from './service-environment.ts';

export interface Ceph {
  readonly configFile: string;
  /** Returns the total bytes that the OSD has sent to clients, according to its performance counter. */
  sentBytes(): Promise<number>;
  /** Starts radosgw, which serves S3 and Swift, and returns its URL. The user is `glance` and all keys are `test`. */
  startRadosgw(): Promise<string>;
}

/** Ceph commands hang indefinitely if a daemon is not running. */
const COMMAND_TIMEOUT_MS = 240_000;
/** Admin socket responses start with a length prefix. */
const LENGTH_BYTES = 4;

/**
 * Starts Ceph and resolves once the `images` pool accepts RBD images. Closing `lifecycle` stops all daemons. Does not
 * require root.
 */
export async function startCeph(dir: string, lifecycle: Lifecycle): Promise<Ceph> {
  const configFile = join(dir, 'ceph.conf');
  const env = { ...serviceEnvironment(dir), CEPH_CONF: configFile };
  const failures: Promise<never>[] = [];
  const run = async (line: string): Promise<void> => {
    const [command = '', ...args] = line.split(' ');
    const options = { cwd: dir, env, timeout: COMMAND_TIMEOUT_MS, signal: lifecycle.signal };
    await Promise.race([promisify(execFile)(command, args, options), ...failures]);
  };
  /** The next Ceph command blocks until the daemon is ready. */
  const start = (command: string, ...args: string[]): void => {
    const options = { env, prefix: ['setpriv', '--pdeathsig', 'KILL'], logFile: join(dir, `${command}.log`) };
    const daemon = startProcess(command, [command, '-d', ...args], options);
    failures.push(daemon.fails);
    lifecycle.onClose(command, () => daemon.kill());
  };

  const clusterId = randomUUID();
  const osdId = randomUUID();
  const monitor = `v2:127.0.0.1:${await findFreePort()}`;
  for (const name of ['mon', 'osd', 'rgw']) await mkdir(join(dir, name), { recursive: true });
  await writeFile(configFile, configOf(dir, clusterId, monitor));
  await run(`monmaptool --create --addv a [${monitor}] --fsid ${clusterId} monmap`);
  await run('ceph-mon -i a --mkfs --monmap monmap');
  start('ceph-mon', '-i', 'a');
  await run(`ceph-osd -i 0 --mkfs --osd-uuid ${osdId} --no-mon-config`);
  await run(`ceph osd new ${osdId}`);
  start('ceph-osd', '-i', '0', '--no-mon-config');
  await run('ceph osd pool create images 4');
  await run('rbd pool init images');

  return {
    configFile,
    async sentBytes() {
      const socket = connect(join(dir, 'osd.asok'));
      socket.write('{"prefix":"perf dump","logger":"osd"}\0');
      const response = (await buffer(socket)).subarray(LENGTH_BYTES).toString();
      return (JSON.parse(response) as { osd: { op_out_bytes: number } }).osd.op_out_bytes;
    },
    async startRadosgw() {
      const user = '--uid glance --secret test';
      await run(`radosgw-admin user create ${user} --display-name glance --access-key test`);
      await run(`radosgw-admin subuser create ${user} --subuser glance:swift --access full --key-type swift`);
      const address = `127.0.0.1:${await findFreePort()}`;
      start('radosgw', '-n', 'client.rgw', '--rgw-frontends', `beast endpoint=${address}`);
      await run(`curl -fs --retry 200 --retry-delay 1 --retry-connrefused http://${address}`);
      return `http://${address}`;
    },
  };
}

function configOf(dir: string, clusterId: string, monitor: string): string {
  return `[global]
fsid = ${clusterId}
mon host = ${monitor}
auth cluster required = none
auth service required = none
auth client required = none
ms mon client mode = crc
run dir = ${dir}
crash dir = ${dir}
log file = ${dir}/$name.log
mon cluster log file = ${dir}/cluster.log
mon data = ${dir}/mon
mon data avail crit = 1
osd data = ${dir}/osd
osd objectstore = memstore
memstore device bytes = 4294967296
osd pool default size = 1
osd pool default pg num = 4
osd pool default pg autoscale mode = off
osd crush chooseleaf type = 0
[osd]
public addr = 127.0.0.1
cluster addr = 127.0.0.1
admin socket = ${dir}/osd.asok
osd class load list = *
osd class default list = *
[client.rgw]
rgw data = ${dir}/rgw
rgw thread pool size = 16
`;
}
