import { randomUUID } from 'node:crypto';
import { join } from 'node:path';
import { showStatus } from '@quarry/daemon';
import {
  createCluster,
  createImageClient,
  createShapedLink,
  findFreePort,
  pollUntilSolved,
  serveGlance,
  startGlanceSeeder,
  startHost,
  type ImageClient,
  type RunningDaemon,
} from '@quarry/rig';
import { systemClock as clock, type Lifecycle } from '@quarry/runtime';
import type { DemoImage } from './demo-images.ts';

/** Compute hosts on the loopback interface that reach Glance and the seeder over one shared, rate-limited link. */
export interface DemoCloud {
  readonly glance: ImageClient;
  readonly seeder: RunningDaemon;
  readonly hosts: readonly DemoHost[];
  /** ID of the public base image in Glance. */
  readonly baseImageId: string;
  /** Image bytes that Glance has sent to the hosts and the seeder so far. */
  readonly storeBytes: () => number;
  /** Applies the link's rate limit from now on. The steps before the timed ones run without it. */
  readonly shapeLink: () => void;
}

export interface DemoHost {
  readonly node: RunningDaemon;
  readonly gateway: ImageClient;
}

interface CloudPlan {
  /** Path of the `quarry` program. */
  readonly script: string;
  readonly directory: string;
  readonly baseImage: DemoImage;
  /** Called with the number of bytes of the base image that Glance has received so far. */
  readonly onUploaded: (doneBytes: number) => void;
  readonly hosts: number;
  /** Maximum size of each daemon's cache. */
  readonly cacheBytes: number;
  /** See `seeder.rawImages`. */
  readonly hasRawImages: boolean;
  readonly linkBytesPerSecond: number;
  readonly signal: AbortSignal;
}

const DISCOVERY = { everyMs: 50, limitMs: 120_000 };

const addressOf = (port: number | undefined): string => `/ip4/127.0.0.1/tcp/${port}`;
const urlOf = (port: number | undefined): string => `http://127.0.0.1:${port}`;

/**
 * Starts Glance, a seeder and the nodes, and resolves once every node has discovered all the others. Closing the
 * lifecycle stops them.
 * @throws PartError
 */
export async function startDemoCloud(plan: CloudPlan, lifecycle: Lifecycle): Promise<DemoCloud> {
  const { script, directory, linkBytesPerSecond, signal } = plan;
  const token = randomUUID();
  const { port: glancePort, storeBytes } = await startGlance(join(directory, 'glance'), token, lifecycle);
  const baseImageId = await createImageClient(urlOf(glancePort), token).publish(plan.baseImage, {
    signal,
    onProgress: plan.onUploaded,
  });

  const controlPort = await findFreePort();
  const dataPort = await findFreePort();
  const targets = [glancePort, controlPort, dataPort];
  let isShaped = false;
  const shaping = { rateBytesPerSecond: linkBytesPerSecond, targets, isShaped: () => isShaped };
  const link = await createShapedLink({ clock }, shaping);
  lifecycle.onClose('the link', () => link.close());
  const [linkedGlance, linkedControl, linkedData] = link.ports;

  const cluster = await createCluster({ script, root: directory, signal });
  lifecycle.onClose('the daemons', () => cluster.stop());
  const cache = [`--cache-size=${plan.cacheBytes}B`, '--min-free=0'];
  const seeder = await startGlanceSeeder(cluster, urlOf(glancePort), {
    token,
    listen: addressOf(controlPort),
    flags: [
      ...cache,
      '--watch',
      '1m',
      // With so few hosts, the second replica would often be placed on the host that unshelves the instance.
      '--shelved-replicas=1',
      `--raw-images=${plan.hasRawImages}`,
      `--link-rate=${Math.round(linkBytesPerSecond * 8)}bit/s`,
      `--announce=${addressOf(linkedControl)}`,
      `--bulk-listen=${addressOf(dataPort)}`,
      `--bulk-announce=${addressOf(linkedData)}`,
    ],
  });
  const addHost = async (number: number): Promise<DemoHost> => {
    const host = await startHost(cluster, `host-${number}`, {
      glanceUrl: urlOf(linkedGlance),
      gateway: `127.0.0.1:${await findFreePort()}`,
      flags: [...cache, `--bootstrap=${addressOf(linkedControl)}/p2p/${seeder.id}`],
    });
    return { node: host.node().process, gateway: createImageClient(host.node().url, token) };
  };
  const hosts = await Promise.all(Array.from({ length: plan.hosts }, (_, index) => addHost(index + 1)));
  await pollUntilSolved({ clock, signal }, DISCOVERY, async () => {
    const statuses = await Promise.all(hosts.map(({ node }) => node.client.call(showStatus, {}, { signal })));
    return statuses.every(({ members }) => members > hosts.length)
      ? undefined
      : 'Timed out waiting for the nodes to discover each other.';
  });
  const glance = createImageClient(urlOf(linkedGlance), token);
  return {
    glance,
    seeder: seeder.member().process,
    hosts,
    baseImageId,
    storeBytes,
    shapeLink: () => void (isShaped = true),
  };
}

/** Starts an embedded Glance that contains no images. */
async function startGlance(storeDirectory: string, token: string, lifecycle: Lifecycle) {
  let sentBytes = 0;
  const onRead = (_id: string, bytes: number): void => void (sentBytes += bytes);
  const { url } = await serveGlance({ token, storeDirectory, onRead }, lifecycle);
  return { port: Number(new URL(url).port), storeBytes: () => sentBytes };
}
