// Forged offers that a malicious host sends to a seeder to get a manifest signed.
import { randomBytes } from 'node:crypto';
import { createManifestBuilder, createPackDescriptor, digestOf, encodeManifest } from '@quarry/content';
import { encodePackDescriptor, fixed64k, packSalt, signImageRecord } from '@quarry/content';
import type { DedupScope, ImageRecord, Manifest, PackDescriptor } from '@quarry/content';
import type { SignAnswer, SignRequest } from '@quarry/download';
import { systemClock } from '@quarry/runtime';
import { segmentChannel } from '@quarry/tracker/decisions';
import { seederRequest, signAnswer } from '../../../packages/download/src/images/sign-messages.ts';
import type { Daemon } from './daemon-steps.ts';
import { noUpdate } from './hostile-acts.ts';
import type { HostileHost, Session } from './hostile-host.ts';
import type { GlanceImage } from './small-glance.ts';

export async function askSeeder(host: HostileHost, seeder: Daemon, request: SignRequest): Promise<SignAnswer> {
  return signAnswer.decode(await host.call(seeder, 'images/seeder', seederRequest.encode({ sign: request })));
}

/** Creates an image record, signed by the host itself, that claims this manifest for the image. */
export function signAs(host: HostileHost, { key }: GlanceImage, { id, dedupScope }: Manifest): Promise<ImageRecord> {
  return signImageRecord({ ...key, dedupScope, manifest: id, publishedAtMs: systemClock.wallMs() }, host.identity);
}

/** Offers the manifest for the image. `served` in the result counts the requests for the manifest. */
export async function offer(host: HostileHost, seeder: Daemon, image: GlanceImage, manifest: Manifest) {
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
 * Builds a private pack from the given 64 KiB blocks, and a manifest that claims they make up the image. The host
 * advertises the pack and serves its descriptor. `known` lists the private packs whose secrets the host has.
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
