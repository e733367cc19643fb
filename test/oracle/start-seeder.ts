import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { listImages, seedImages } from '../../packages/daemon/src/control/control-api.ts';
import { findFreePort } from '../../packages/storm/src/toolkit/free-port.ts';
import { flagWords } from '../integration/support/cluster.ts';
import type { Cluster, Member } from '../integration/support/cluster.ts';
import { until } from '../integration/support/until.ts';
import type { Cloud } from '../openstack/start-cloud.ts';

/** A seeder that reads an image from Glance only when a step asks for it. The cluster stops it. */
export interface Seeder {
  readonly id: string;
  readonly address: string;
  client(): Member['client'];
  /** Resolves when the seeder has the image, and its guest view if it gets one. */
  seed(image: string, options: { readonly getsView: boolean }): Promise<void>;
  kill(): Promise<void>;
  /** Starts the seeder at the same address, if it does not run. */
  start(): Promise<void>;
}

export async function startSeeder(
  cluster: Cluster,
  { glance, nova }: Cloud,
  moreFlags: readonly string[] = [],
): Promise<Seeder> {
  const tokenFile = join(cluster.root, 'token');
  await writeFile(tokenFile, nova.token, { mode: 0o600 });
  const listen = `/ip4/127.0.0.1/tcp/${await findFreePort()}`;
  const flags = flagWords({ listen, origin: 'glance', 'origin-url': glance.url, 'origin-token-file': tokenFile });
  flags.push(...moreFlags);
  let member = await cluster.startSeeder([], flags);
  let isKilled = false;
  return {
    id: member.id,
    address: member.address,
    client: () => member.client,
    async seed(id, { getsView }) {
      const { failures } = await member.client.call(seedImages, { what: [id] });
      if (failures[0]) throw new Error(`the seeder failed: ${failures[0].message}`);
      const hasView = async (): Promise<boolean> =>
        (await member.client.call(listImages, {})).some(
          ({ image, guestViewBytes }) => image === id && guestViewBytes !== undefined,
        );
      if (getsView) await until(hasView);
    },
    async kill() {
      await member.kill();
      isKilled = true;
    },
    async start() {
      if (isKilled) member = await cluster.startSeeder([], flags);
      isKilled = false;
    },
  };
}
