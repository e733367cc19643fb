// A cluster for attack tests: a fake Glance, a seeder with its images, nodes with gateways, and a compromised machine.
import { decodeManifest, decodePackDescriptor, imageLocator, makeImageProof } from '@quarry/content';
import type { ImageRecord, PackId } from '@quarry/content';
import { loadClusterKey } from '@quarry/network';
import type { ClusterKey } from '@quarry/network';
import { createCluster, findFreePort, startGatewayNode, until, type GatewayNode, type Member } from '@quarry/rig';
import type { SegmentUpdate } from '@quarry/tracker/decisions';
import { showMetrics, showStatus } from '../../../packages/daemon/src/control/control-api.ts';
import { recordsAnswer } from '../../../packages/download/src/images/blob-messages.ts';
import { manifestName, topicOfRef } from '../../../packages/download/src/images/records.ts';
import { seederRequest } from '../../../packages/download/src/images/sign-messages.ts';
import { createHostileMachine } from './hostile-host.ts';
import type { HostileHost } from './hostile-host.ts';
import { startSmallGlance, type GlanceImage } from './small-glance.ts';

export { newImage, type GlanceImage } from './small-glance.ts';

export type AttackedCluster = Awaited<ReturnType<typeof createAttackedCluster>>;

export const statusOf = ({ client }: Member) => client.call(showStatus);
export const noUpdate: SegmentUpdate = { ended: [], holdings: [], needs: [], progress: [] };
export const range = (count: number): number[] => Array.from({ length: count }, (_, at) => at);

/** Glance serves all `images`. The seeder seeds those in `seeded`, which defaults to all of them. */
export async function createAttackedCluster(
  images: readonly GlanceImage[],
  { seeded = images, flags = [] }: { readonly seeded?: readonly GlanceImage[]; readonly flags?: string[] } = {},
) {
  const cluster = await createCluster();
  const clusterKey = (await loadClusterKey(cluster.keyFile)) as ClusterKey;
  const hostile = createHostileMachine(clusterKey);
  const glance = await startSmallGlance(images);
  const { url } = glance;
  const listen = `/ip4/127.0.0.1/tcp/${await findFreePort()}`;
  const startSeeder = (): Promise<Member> =>
    cluster.startSeeder(
      seeded.map(({ id }) => id),
      ['--origin', 'glance', '--origin-url', url, '--listen', listen, '--raw-images', 'false', ...flags],
    );
  const stop = async (): Promise<void> => {
    await hostile.close();
    await cluster.stop();
    glance.stop();
  };
  const seeder = await startSeeder().catch(async (error: unknown) => {
    await stop();
    throw error;
  });
  const launchNode = (name: string, ...more: string[]): Promise<GatewayNode> =>
    startGatewayNode(cluster, name, url, ['--bootstrap', seeder.address, ...more]);
  return {
    root: cluster.root,
    seeder,
    hostile,
    clusterKey,
    launchNode,
    glance,
    [Symbol.asyncDispose]: stop,
    /** Restarts a killed seeder at the same address. */
    restartSeeder: startSeeder,
    /** Starts a node, and resolves once it uses the seeder's tracker. */
    async startNode(name: string, ...more: string[]): Promise<GatewayNode> {
      const node = await launchNode(name, ...more);
      await usesTracker(node, seeder.id);
      return node;
    },
  };
}

/** Returns the number of bytes that a node has read from Glance. */
export async function originBytesOf({ client }: Member): Promise<number> {
  return Number(/^quarry_origin_egress_bytes_total (\d+)/m.exec(await client.call(showMetrics))?.[1]);
}

export const usesTracker = (daemon: Member, peer: string): Promise<void> =>
  until(async () => (await statusOf(daemon)).tracker?.peer === peer);

/**
 * Downloads an image as Nova does. Resolves to whether the data is correct, and rejects if the download is interrupted.
 */
export async function downloadsCorrectly({ url }: GatewayNode, { id, bytes }: GlanceImage): Promise<boolean> {
  const response = await fetch(`${url}/v2/images/${id}/file`, { headers: { 'x-auth-token': 'token' } });
  return bytes.equals(Buffer.from(await response.arrayBuffer()));
}

/**
 * Reads a public image's record, manifest and first pack descriptor, which every host in the cluster is allowed to see.
 */
export async function readPublicMetadata(host: HostileHost, holder: Member, { key }: GlanceImage) {
  const topic = topicOfRef(key.ref);
  const record = recordsAnswer.decode(await host.sendQuery(holder, 'records', { topic })).records[0] as ImageRecord;
  const manifest = decodeManifest(await host.sendQuery(holder, 'manifest', { topic, id: record.manifest }));
  const pack = manifest.packs[0] as PackId;
  const descriptor = decodePackDescriptor(await host.sendQuery(holder, 'descriptor', { id: pack }), pack);
  return { record, manifest, pack, descriptor };
}

/** Requests an image's secret from a seeder. The response is empty if the seeder refuses. */
export function requestSecret(host: HostileHost, seeder: Member, { key }: GlanceImage, authToken = 'token') {
  return host.call(seeder, 'images/seeder', seederRequest.encode({ secret: { key, tokens: { authToken } } }));
}

/** Reads an image's record and manifest from a seeder, as a host with a token for the image can. */
export async function readWithToken(host: HostileHost, holder: Member, image: GlanceImage) {
  const proof = makeImageProof(await requestSecret(host, holder, image), host.peer, holder.id);
  const request = { topic: imageLocator(image.key), proof };
  const record = recordsAnswer.decode(await host.sendQuery(holder, 'records', request)).records[0] as ImageRecord;
  const manifest = decodeManifest(await host.sendQuery(holder, 'manifest', { ...request, id: manifestName(record) }));
  return { record, manifest };
}
