// A short life of a cluster, which writes every file of a data directory and runs the commands that scripts use.
import { existsSync, readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Cluster } from '@quarry/rig';
import { startSmallGlance } from '../integration/support/small-glance.ts';
import { poll, run, startNode, startSeeder, stop, type HostName, type Json } from './commands.ts';
import { bytesOf, ERASED_PROJECT, IMAGES, INSTANCE } from './images.ts';

/** Two hosts that never existed. */
const BANNED_EVERYWHERE = '12D3KooWD3eckifWpRn9wQpMG9R9hX3sD158z7EqHWmweQAJU5SA';
const BANNED_ON_NODE = '12D3KooWEyoppNCUx8Yx66oV9fJnriXwCcXwDDUA2kj6vnc6iDEp';
const HEADERS = { 'content-type': 'application/octet-stream', 'x-auth-token': 'tenant' };

/**
 * Leaves both daemons stopped. Resolves to the `--json` output of each command. `isFrozen` also makes the seeder write
 * the files that it would only write later.
 */
export async function runScenario(cluster: Cluster, { isFrozen = false } = {}): Promise<Record<string, Json>> {
  const { base, retired, unsigned, purged, erased } = IMAGES;
  const outputs: Record<string, Json> = {};
  const record = async (name: string, host: HostName, ...args: readonly string[]): Promise<void> => {
    outputs[name] = await run(cluster, host, ...args);
    if (outputs[name].error) throw new Error(`quarry ${args.join(' ')} failed: ${outputs[name].error.message}`);
  };
  const glance = await startSmallGlance(Object.values(IMAGES));
  using cleanup = new DisposableStack();
  cleanup.defer(() => glance.stop());

  const seeder = await startSeeder(cluster, glance.url);
  const [tokenFile, config] = [join(cluster.root, 'token'), join(cluster.root, 'quarry.toml')];
  await record('join --show', 'controller', 'join', '--show');
  await writeFile(tokenFile, outputs['join --show'].token, { mode: 0o600 });
  await writeFile(config, '');
  await record('join', 'compute-1', 'join', '--token-file', tokenFile, '--no-start', '--config', config);
  let node = await startNode(cluster, glance.url, seeder);
  await poll(cluster, 'controller', ['hosts'], (hosts) => JSON.stringify(hosts).includes(node.nodeId));
  await poll(cluster, 'compute-1', ['status'], ({ tracker }) => tracker?.isFallback === false);
  await record('hosts approve', 'controller', 'hosts', 'approve', 'compute-1', '--group', 'bank', '--yes');
  outputs['watch'] = await poll(cluster, 'controller', ['watch'], (watch) => watch.counts?.seeded >= 3);

  const download = async (id: string): Promise<unknown> =>
    await (await fetch(`${node.url}/v2/images/${id}/file`, { headers: HEADERS })).arrayBuffer();
  await download(base.id);
  await record('pin IMAGE', 'compute-1', 'pin', base.id);
  await record('fetch', 'compute-1', 'fetch', base.id, join(cluster.root, 'fetched'));
  await record('prefetch --popular', 'controller', 'prefetch', '--popular', '1', '--all-zones');
  await record('purge', 'controller', 'purge', retired.id, '--dry-run');
  glance.delete(retired);
  await run(cluster, 'controller', 'watch', 'confirm');

  await record('prefetch', 'controller', 'prefetch', erased.id, '--all-zones');
  await record('purge --cluster', 'controller', 'purge', purged.id, '--cluster', '--yes');
  await record('purge PROJECT', 'controller', 'purge', `project:${ERASED_PROJECT}`, '--cluster', '--yes');

  const snapshot = glance.queueSnapshot();
  glance.change({ id: snapshot }, { name: 'web-shelved', instance_uuid: INSTANCE });
  await fetch(`${node.url}/v2/images/${snapshot}/file`, { method: 'PUT', headers: HEADERS, body: bytesOf('snapshot') });
  const isReplica = ({ owner, state }: Json): boolean => owner === 'shelve' && state === 'complete';
  outputs['pin'] = await poll(cluster, 'compute-1', ['pin'], ({ pins }) => pins.some(isReplica));
  outputs['shelved'] = await poll(cluster, 'controller', ['shelved'], ({ snapshots }) => snapshots?.length === 2);
  await download(snapshot);
  await record('explain INSTANCE', 'controller', 'explain', INSTANCE);
  if (isFrozen) {
    seeder.signal('SIGUSR2');
    await poll(cluster, 'controller', ['status'], () =>
      existsSync(join(cluster.root, 'controller', 'shelved-history.json')),
    );
  }

  await record('limits', 'controller', 'limits', '--origin-rate', '300MB/s', '--origin-reads', '3', '--cluster');
  await record('ban HOST', 'controller', 'ban', BANNED_EVERYWHERE, '--reason', 'stolen', '--cluster');
  await run(cluster, 'compute-1', 'ban', BANNED_ON_NODE, '--reason', 'broken disk');
  await record('pause --cluster', 'controller', 'pause', '--cluster');
  await record('resume --cluster', 'controller', 'resume', '--cluster');
  await record('pause', 'controller', 'pause');
  for (const name of ['status', 'hosts', 'images', 'audit', 'ban']) await record(name, 'controller', name);
  await record('status on a node', 'compute-1', 'status');
  await record('gc', 'compute-1', 'gc', '--dry-run');
  await record('explain', 'compute-1', 'explain');
  await record('explain IMAGE', 'compute-1', 'explain', base.id);
  await writeFile(join(cluster.root, 'snapshot'), bytesOf('snapshot'));
  await record('scan', 'compute-1', 'scan', join(cluster.root, 'fetched'), join(cluster.root, 'snapshot'));
  outputs['doctor'] = await run(cluster, 'controller', 'doctor', '--quick');
  outputs['an error'] = await run(cluster, 'compute-1', 'pin', 'no-such-image');

  // A node takes out leases on its private images when it connects to a seeder.
  const leases = join(cluster.root, 'compute-1', 'leases.json');
  await stop(node);
  node = await startNode(cluster, glance.url, seeder);
  await poll(cluster, 'compute-1', ['status'], () => readFileSync(leases, 'utf8').includes('renewedAtMs'));

  // These downloads overlap, and have a reason for not using other hosts.
  await stop(seeder);
  await poll(cluster, 'compute-1', ['status'], ({ swarm }) => swarm.members.length === 0);
  await Promise.all([download(unsigned.id), download(unsigned.id), download(base.id)]);
  await stop(node);
  return outputs;
}
