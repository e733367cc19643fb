// What a malicious host can ask other hosts about images.
import { decodeManifest, decodePackDescriptor, imageLocator, makeImageProof } from '@quarry/content';
import type { ImageRecord, PackId } from '@quarry/content';
import { recordsAnswer } from '../../../packages/download/src/images/blob-messages.ts';
import { manifestName, topicOfRef } from '../../../packages/download/src/images/records.ts';
import { seederRequest } from '../../../packages/download/src/images/sign-messages.ts';
import type { Daemon } from './daemon-steps.ts';
import type { HostileHost } from './hostile-host.ts';
import type { GlanceImage } from './small-glance.ts';

/**
 * Reads a public image's record, manifest and first pack descriptor, which every host in the cluster is allowed to see.
 */
export async function readPublicMetadata(host: HostileHost, holder: Daemon, { key }: GlanceImage) {
  const topic = topicOfRef(key.ref);
  const record = recordsAnswer.decode(await host.sendQuery(holder, 'records', { topic })).records[0] as ImageRecord;
  const manifest = decodeManifest(await host.sendQuery(holder, 'manifest', { topic, id: record.manifest }));
  const pack = manifest.packs[0] as PackId;
  const descriptor = decodePackDescriptor(await host.sendQuery(holder, 'descriptor', { id: pack }), pack);
  return { record, manifest, pack, descriptor };
}

/** Requests an image's secret from a seeder. The response is empty if the seeder refuses. */
export function requestSecret(host: HostileHost, seeder: Daemon, { key }: GlanceImage, authToken = 'token') {
  return host.call(seeder, 'images/seeder', seederRequest.encode({ secret: { key, tokens: { authToken } } }));
}

/** Reads an image's record and manifest from a seeder, as a host with a token for the image can. */
export async function readWithToken(host: HostileHost, holder: Daemon, image: GlanceImage) {
  const proof = makeImageProof(await requestSecret(host, holder, image), host.peer, holder.id);
  const request = { topic: imageLocator(image.key), proof };
  const record = recordsAnswer.decode(await host.sendQuery(holder, 'records', request)).records[0] as ImageRecord;
  const manifest = decodeManifest(await host.sendQuery(holder, 'manifest', { ...request, id: manifestName(record) }));
  return { record, manifest };
}
