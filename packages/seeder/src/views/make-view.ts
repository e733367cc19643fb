import { mkdir, open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { fixed64k, guestViewKey, guestViewRef, imageRef } from '@quarry/content';
import type { Domain, EncodingChoice, ImageKey, Manifest, Origin } from '@quarry/content';
import { dataBytesOf, ingestImage, openSparse, publishRawView, rebuildImage, sendImage } from '@quarry/image';
import type { Compute, IngestDeps } from '@quarry/image';
import { formatBytes } from '@quarry/runtime';
import type { Abortable, Random } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import { SIGNATURE_BYTES } from '@quarry/content';
import { INSPECTED_BYTES, inspectConverted, inspectImage, refusal } from './inspect-image.ts';
import { convertImage, measureImage, requireQemuImg } from './qemu-img.ts';
import type { WarnOfQemuImg } from './qemu-img.ts';

export interface MakeViewDeps extends IngestDeps {
  readonly compute: Compute;
  readonly random: Random;
  readonly encoding: EncodingChoice;
  readonly warnOfQemuImg: WarnOfQemuImg;
  /** Bytes that the store can take without evicting anything, while other files take `otherBytes` more of its disk. */
  readonly freeBytes: (otherBytes?: number) => Promise<number>;
  /** Bytes that the images which are being copied into the store still need. A view leaves them this room. */
  readonly arrivingBytes: () => number;
  /** Absolute path for temporary files. It exists only during a conversion. */
  readonly directory: string;
  readonly openDirectory: (directory: string) => Origin;
  /**
   * Takes over the view of another seeder. If it resolves to a manifest, that view is complete in the store, and this
   * seeder has published it. `view` has the key of the view, not that of its image.
   */
  readonly adoptView?:
    | ((view: ImageKey & { readonly domain: Domain }, options: Abortable) => Promise<Manifest | undefined>)
    | undefined;
}

/** An image that this seeder has read, and compared with its hash. The caller keeps its packs from eviction. */
export interface ViewSource {
  readonly key: ImageKey;
  readonly manifest: Manifest;
  /** As the origin declares it. */
  readonly format: string | undefined;
}

/** A small file can describe terabytes of data. Real images expand by a factor of 2 to 5. */
const MAX_EXPANSION = 64;
const ALWAYS_ALLOWED_BYTES = 64 * 2 ** 20;
const RAW_NAME = imageRef('view');

/**
 * Publishes the guest view of an image, which it reads from the store. Only one call may run at a time.
 * @throws SeederError SEEDER_IMAGE_REFUSED, SEEDER_NO_ROOM, SEEDER_NO_QEMU_IMG; ImageError; the signal's reason
 */
export async function makeView(deps: MakeViewDeps, source: ViewSource, { signal }: Abortable): Promise<Manifest> {
  const { directory } = deps;
  const { key, manifest } = source;
  const format = inspectImage(await readHead(deps, manifest, { signal }), source.format);
  if (format === 'raw' && manifest.cutter.name === fixed64k.name)
    return await publishRawView(deps, key, manifest, { signal });
  // An archive or a kernel in a directory would be stored twice, because its chunks have other boundaries.
  if (format === 'raw' && source.format === undefined)
    throw refusal('it has no known partition table or file system. If it is a disk, end its name with ".raw"');
  const adopted = await deps.adoptView?.({ ...guestViewKey(key), domain: manifest.domain }, { signal });
  if (adopted) return adopted;
  if (format !== 'raw') await requireQemuImg(deps.warnOfQemuImg, { signal });
  const sourceBytes = dataBytesOf(manifest);
  await requireRoom(deps, { temporaryBytes: sourceBytes, storedBytes: format === 'raw' ? sourceBytes : 1 });
  await mkdir(directory, { mode: 0o700, recursive: true });
  try {
    const [path, rawPath] = [join(directory, 'image'), join(directory, RAW_NAME)];
    await rebuildImage(deps, manifest, format === 'raw' ? rawPath : path, { signal });
    if (format !== 'raw') {
      const dataBytes = await measureImage({ path, format }, { signal });
      if (dataBytes > ALWAYS_ALLOWED_BYTES + MAX_EXPANSION * sourceBytes)
        throw refusal(`its ${formatBytes(sourceBytes)} would expand to ${formatBytes(dataBytes)}`);
      await requireRoom(deps, { temporaryBytes: dataBytes, storedBytes: dataBytes });
      await convertImage({ path, format }, rawPath, { dataBytes, signal });
      await rm(path);
      await using file = await open(rawPath);
      const { buffer, bytesRead } = await file.read(Buffer.alloc(SIGNATURE_BYTES));
      if (bytesRead === 0) throw refusal('its disk is empty');
      inspectConverted(buffer);
    }
    return await ingestRaw(deps, source, { signal });
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}

async function requireRoom(
  { freeBytes, arrivingBytes }: MakeViewDeps,
  { temporaryBytes, storedBytes }: Record<'temporaryBytes' | 'storedBytes', number>,
): Promise<void> {
  if ((await freeBytes(temporaryBytes)) - arrivingBytes() >= storedBytes) return;
  const message = `the store has no room for ${formatBytes(temporaryBytes)}. Raise store.maxBytes, or free disk space`;
  throw new SeederError('SEEDER_NO_ROOM', message);
}

async function readHead(deps: MakeViewDeps, manifest: Manifest, { signal }: Abortable): Promise<Buffer> {
  const head = Buffer.alloc(Math.min(INSPECTED_BYTES, manifest.imageBytes));
  const enough = Symbol('the head is complete');
  const onData = async (bytes: Uint8Array, offset: number): Promise<void> => {
    if (offset >= head.length) throw enough;
    head.set(bytes.subarray(0, head.length - offset), offset);
  };
  await sendImage(deps, manifest, { signal, onData }).catch((error: unknown) => {
    if (error !== enough) throw error;
  });
  return head;
}

async function ingestRaw(deps: MakeViewDeps, { key, manifest }: ViewSource, { signal }: Abortable): Promise<Manifest> {
  const files = deps.openDirectory(deps.directory);
  try {
    const raw = await files.describe(RAW_NAME, { signal });
    const pool = deps.compute.blocks.openPool();
    const view = { ref: guestViewRef(key.ref), viewOf: key, domain: manifest.domain, imageBytes: raw.imageBytes, pool };
    const source = { ...view, ...(await openSparse(files, raw, { signal, pool })) };
    return (await ingestImage(deps, source, { signal, encoding: deps.encoding, discardOnFailure: true })).manifest;
  } finally {
    await files.close();
  }
}
