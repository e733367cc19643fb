import { limits } from '@quarry/content';
import type { GlanceImage } from '@quarry/gateway';
import { MAX_FILE_BYTES } from '@quarry/qcow2';
import type { NovaInstance } from './nova-api.ts';
import { FROM_DAEMON, FROM_ORIGINAL, TOO_LARGE, ZEROS } from './placer/placer.ts';
import type { ChunkSources, Download } from './placer/placer.ts';

const UUID = /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;

/** Whether the text is a UUID in lower case, as Nova and Glance write their ids. */
export function isInstanceId(text: string): boolean {
  return UUID.test(text);
}

/** The ids that an image names. Users can set these properties, so they only say where to look. */
export function downloadOf({ ref, instance, baseImage }: GlanceImage): Download {
  const asId = (text: string | undefined): string | undefined => (isInstanceId(text ?? '') ? text : undefined);
  return { snapshot: ref, instance: asId(instance), original: asId(baseImage) };
}

/** Why no disk can be prepared from this image for this instance, as a clause. Undefined: it can. */
export function findObstacle(image: GlanceImage, instance: NovaInstance | undefined): string | undefined {
  const { ref, diskFormat, isSigned, imageBytes } = image;
  // A rebuild, an evacuation and a new instance send the same requests to Glance.
  if (instance?.vmState !== 'shelved_offloaded' || instance.taskState !== 'spawning')
    return 'Nova is not unshelving the instance that it names';
  if (instance.image !== ref) return 'Nova starts the instance that it names from another image';
  if (diskFormat !== 'qcow2') return `its format is ${diskFormat ?? 'unknown'}, not qcow2`;
  if (imageBytes > MAX_FILE_BYTES) return TOO_LARGE;
  return isSigned ? SIGNED : undefined;
}

const SIGNED = 'it has a signature, which Nova may verify';
/** Formats of disks. Nova has its own rules for kernels, ramdisks and CDs. */
const DISK_FORMATS: readonly unknown[] = ['qcow2', 'raw', 'vmdk', 'vdi', 'vhd', 'vhdx'];

/** Why Quarry cannot write the base file of this image, as a clause. Undefined: it can. */
export function findBaseObstacle({ name, diskFormat, isSigned }: GlanceImage): string | undefined {
  // An unshelve gets a prepared disk or the ordinary download. A false name only costs its owner the base file.
  if (name.endsWith('-shelved')) return 'it is the snapshot of a shelved instance';
  if (!DISK_FORMATS.includes(diskFormat)) return `its format is ${diskFormat ?? 'unknown'}`;
  return isSigned ? SIGNED : undefined;
}

/**
 * Whether a disk of this instance is left from an earlier unshelve, given that Nova has not downloaded the snapshot.
 * Undefined if Nova's answer does not show it: an instance that is only `shelved` still has its disk on some host.
 *
 * An offloaded instance has no disk until Nova has the snapshot from which it is unshelved. If it is not being
 * unshelved, it counts only if the snapshot names it: Nova caches the snapshot now, and will not ask again.
 */
export function isStale(id: string, instance: NovaInstance | undefined, download: Download): boolean | undefined {
  if (!instance || instance.vmState === 'shelved') return undefined;
  if (instance.vmState !== 'shelved_offloaded') return false;
  return instance.taskState === 'spawning' ? instance.image === download.snapshot : id === download.instance;
}

const GIB = 2 ** 30;

/** The largest snapshot that Nova accepts for the instance. If Nova shows no flavor, the smallest one is assumed. */
export function maxDiskBytesOf({ flavorGiB = 1 }: Pick<NovaInstance, 'flavorGiB'>): number {
  return flavorGiB === 0 ? Number.MAX_SAFE_INTEGER : Math.floor(flavorGiB * GIB);
}

/** Digests are compared by words of 4 bytes. */
const WORDS = limits.digestBytes / 4;
const NO_DIGEST = new Uint32Array(WORDS);
/** Maximum number of slots that are tried for one digest. Users can choose data whose digests collide in the table. */
const MAX_PROBES = 16;

/**
 * Finds the chunks of a snapshot that the original image has, at any place. Both lists have 32 bytes for each 64 KiB,
 * all zero for zeros. The time is proportional to their length.
 */
export function chooseSources(snapshotDigests: Uint8Array, originalDigests: Uint8Array): ChunkSources {
  const [snapshot, original] = [wordsOf(snapshotDigests), wordsOf(originalDigests)];
  const clusters = original.length / WORDS;
  // A hash table with linear probing. Each slot has the source of a digest, or FROM_DAEMON if it is empty.
  const table = new Uint32Array(2 * clusters + 1);
  const slotOf = (digests: Uint32Array, index: number): number | undefined => {
    for (let probe = 0; probe < MAX_PROBES; probe += 1) {
      const slot = ((digests[index * WORDS] ?? 0) + probe) % table.length;
      const source = table[slot] ?? FROM_DAEMON;
      if (source === FROM_DAEMON || isSame(digests, index, original, source - FROM_ORIGINAL)) return slot;
    }
    return undefined;
  };
  for (let cluster = 0; cluster < clusters; cluster += 1) {
    const slot = isSame(original, cluster, NO_DIGEST, 0) ? undefined : slotOf(original, cluster);
    if (slot !== undefined) table[slot] = FROM_ORIGINAL + cluster;
  }
  return new Uint32Array(snapshot.length / WORDS).map((_, chunk) =>
    isSame(snapshot, chunk, NO_DIGEST, 0) ? ZEROS : (table[slotOf(snapshot, chunk) ?? -1] ?? FROM_DAEMON),
  );
}

function isSame(a: Uint32Array, aIndex: number, b: Uint32Array, bIndex: number): boolean {
  for (let word = 0; word < WORDS; word += 1) if (a[aIndex * WORDS + word] !== b[bIndex * WORDS + word]) return false;
  return true;
}

function wordsOf(digests: Uint8Array): Uint32Array {
  const { buffer, byteOffset, byteLength } = digests.byteOffset % 4 === 0 ? digests : new Uint8Array(digests);
  return new Uint32Array(buffer, byteOffset, byteLength / 4);
}
