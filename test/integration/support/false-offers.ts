// What a hostile host sends to a seeder that it wants to sign something.
import { randomBytes } from 'node:crypto';
import { createManifestBuilder, createPackDescriptor, digestOf, encodeManifest } from '@quarry/content';
import { encodePackDescriptor, fixed64k, packSalt, signImageRecord } from '@quarry/content';
import type { DedupScope, ImageRecord, Manifest, PackDescriptor } from '@quarry/content';
import type { SignAnswer, SignRequest } from '@quarry/download';
import { systemClock } from '@quarry/runtime';
import { segmentChannel } from '@quarry/tracker/decisions';
import { seederRequest, signAnswer } from '../../../packages/download/src/images/sign-messages.ts';
import { noUpdate } from './attacked-cluster.ts';
import type { GlanceImage } from './attacked-cluster.ts';
import type { Member } from './cluster.ts';
import type { HostileHost, Session } from './hostile-host.ts';

export async function askSeeder(host: HostileHost, seeder: Member, request: SignRequest): Promise<SignAnswer> {
  return signAnswer.decode(await host.call(seeder, 'images/seeder', seederRequest.encode({ sign: request })));
}

/** A record with the host's own signature, which states that the image has this manifest. */
export function signAs(host: HostileHost, { key }: GlanceImage, { id, dedupScope }: Manifest): Promise<ImageRecord> {
  return signImageRecord({ ...key, dedupScope, manifest: id, publishedAtMs: systemClock.wallMs() }, host.identity);
}

/** Offers the manifest for the image. The result counts the requests for the manifest. */
export async function offer(host: HostileHost, seeder: Member, image: GlanceImage, manifest: Manifest) {
  const served = { manifests: 0 };
  host.answer('manifest', () => {
    served.manifests += 1;
    return encodeManifest(manifest);
  });
  const request = { kind: 'offer', key: image.key, offer: await signAs(host, image, manifest) } as const;
  await askSeeder(host, seeder, request);
  return { served, repeat: () => askSeeder(host, seeder, request) };
}

/**
 * Makes a private pack of these blocks of 64 KiB, and a manifest that states that they are the image. The host reports
 * that it has the pack, and sends its descriptor. `known` are the private packs whose secrets the host has.
 */
export function pretendBlocks(
  host: HostileHost & Session,
  { key }: GlanceImage,
  blocks: readonly Uint8Array[],
  { dedupScope, known = [] }: { readonly dedupScope: DedupScope; readonly known?: readonly PackDescriptor[] },
): Manifest {
  const digests = Buffer.concat(blocks.map((block) => digestOf(block)));
  const salt = packSalt(
    randomBytes(32),
    digests,
    known.flatMap(({ secret }) => secret ?? []),
  );
  const pack = createPackDescriptor({ dedupScope, digests, lengths: blocks.map(({ length }) => length), salt });
  const builder = createManifestBuilder({ dedupScope, chunker: fixed64k, hash: key.hash });
  for (const [at, { length }] of blocks.entries()) builder.addChunk(pack.id, at, length);
  builder.addSecret(pack.id, pack.secret as Uint8Array);
  host.answer('descriptor', () => encodePackDescriptor(pack));
  host.update(segmentChannel, { ...noUpdate, holdings: [{ pack: pack.id, whole: [0], partial: [] }] });
  return builder.build();
}
