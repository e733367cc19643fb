import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { listImages, removePrefetch, seedImages, showMetrics, startPrefetch } from '@quarry/daemon';
import { findFreePort } from '../system/free-port.ts';
import { flagArgs } from './run-quarry.ts';
import type { Cluster, Launch, Member } from './cluster.ts';
import { until } from '../system/until.ts';

/** A seeder with Glance as its origin. It keeps its address across restarts, and stops with the cluster. */
export interface Seeder {
  readonly id: string;
  readonly directory: string;
  readonly address: string;
  readonly client: Member['client'];
  /** Flags that make a host join and trust this seeder. */
  readonly joining: readonly string[];
  /** Returns the most recently started daemon. */
  member(): Member;
  /** Resolves once the seeder has the image and, with `getsRawImage`, its raw image. */
  seed(image: string, options: { readonly getsRawImage: boolean }): Promise<void>;
  /** Signs an image and caches it on one host, unpinned. A lone download of a private image does neither. */
  sign(image: string, host: Pick<Member, 'id'>): Promise<void>;
  hasRawImage(image: string): Promise<boolean>;
  /** Counts the images signed since startup for hosts or the watcher, grouped by the source of the manifest. */
  countSigned(): Promise<Record<'offered' | 'adopted' | 'chunked', number>>;
  kill: Member['kill'];
  /** Starts the seeder unless it is already running. */
  start(moreFlags?: readonly string[]): Promise<void>;
}

export interface SeederOptions {
  /** Token for the seeder's Glance account. Not needed for a Glance without Keystone. */
  readonly token?: string;
  /** Unless these include `--watch`, the seeder reads only the images that a host or the test requests. */
  readonly flags?: readonly string[];
  /** Images to read at every start. The seeder then polls Glance only with `--watch`. */
  readonly images?: readonly string[];
  /** Must be unique among the seeders of a cluster. */
  readonly name?: string;
  readonly launch?: Launch;
  /** The multiaddr to listen on. Defaults to a free loopback port. */
  readonly listen?: string;
}

export async function startGlanceSeeder(
  cluster: Cluster,
  glanceUrl: string,
  { token, flags: ownFlags = [], name = 'seeder', launch, images = [], listen: given }: SeederOptions = {},
): Promise<Seeder> {
  const directory = join(cluster.root, name);
  const listen = given ?? `/ip4/127.0.0.1/tcp/${await findFreePort()}`;
  const flags = [...flagArgs({ listen, origin: 'glance', 'origin-url': glanceUrl }), ...ownFlags];
  if (images.length === 0 && !ownFlags.includes('--watch')) {
    // Poll Glance with an on-request policy, because a seeder with polling disabled would read all images at every
    // startup.
    const policy = join(cluster.root, `${name}-policy.toml`);
    await writeFile(policy, '[[rule]]\nname = "all"\naction = "on-request"\n');
    flags.push('--watch', '1h', '--watch-policy', policy);
  }
  if (token !== undefined) {
    const tokenFile = join(cluster.root, `${name}.token`);
    await writeFile(tokenFile, token, { mode: 0o600 });
    flags.push('--origin-token-file', tokenFile);
  }
  let member = await cluster.startSeeder(images, flags, { ...launch, name });
  let isKilled = false;
  const hasRawImage = async (id: string): Promise<boolean> =>
    (await member.client.call(listImages, {})).some(
      ({ image, rawImageBytes }) => image === id && rawImageBytes !== undefined,
    );
  return {
    id: member.id,
    directory,
    address: member.address,
    client: member.client,
    joining: ['--bootstrap', member.address],
    member: () => member,
    async seed(id, { getsRawImage }) {
      const { failures } = await member.client.call(seedImages, { what: [id] });
      if (failures[0]) throw new Error(`seeding failed: ${failures[0].message}`);
      if (getsRawImage) await until(() => hasRawImage(id));
    },
    async sign(id, host) {
      const request = { images: [id], nodes: [host.id], zones: [], percent: 100 };
      await member.client.call(startPrefetch, request);
      await member.client.call(removePrefetch, request);
    },
    hasRawImage,
    async countSigned() {
      const text = await member.client.call(showMetrics);
      const count = (method: string): number =>
        Number(
          new RegExp(`^quarry_watch_signed_images_total\\{method="${method}"\\} (\\d+)$`, 'm').exec(text)?.[1] ?? 0,
        );
      return { offered: count('offered'), adopted: count('adopted'), chunked: count('chunked') };
    },
    async kill(signal) {
      await member.kill(signal);
      isKilled = true;
    },
    async start(moreFlags = []) {
      if (isKilled) member = await cluster.startSeeder(images, [...flags, ...moreFlags], { ...launch, name });
      isKilled = false;
    },
  };
}
