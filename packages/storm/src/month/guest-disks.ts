/**
 * Disk contents for the month test. They are generated deterministically, so a disk can be verified without keeping a
 * copy.
 */
import { createCipheriv, createHash } from 'node:crypto';

export const CLUSTER_BYTES: number = 2 ** 16;
export const DISK_BYTES: number = 64 * CLUSTER_BYTES;
const BASE_CLUSTERS = 32;
/** The range of clusters that the guest writes. A few of them overwrite base image data. */
const GUEST = { first: 28, clusters: 16 };
/** Number of metadata clusters in a qcow2 file: the header, two refcount tables and two cluster mapping tables. */
const QCOW2_CLUSTERS = 5;

/** Size of a base image's qcow2 file. */
export const BASE_BYTES: number = (BASE_CLUSTERS + QCOW2_CLUSTERS) * CLUSTER_BYTES;
/** Bytes of a snapshot that are not in its base image. */
export const CHANGED_BYTES: number = (GUEST.clusters + QCOW2_CLUSTERS) * CLUSTER_BYTES;

/** Every block of this size that a guest writes, or that is part of a golden image, starts with a marker. */
export const MARKED_BYTES = 4096;
const MARK_PREFIX = 'private bytes of guest ';
const MARK_END = ';';

/** Base images from this number upwards are golden images. They belong to a project, so their data is private. */
export const FIRST_GOLDEN = 1000;

export function baseContent(base: number): Buffer {
  const bytes = noise(`base ${base}`, BASE_CLUSTERS * CLUSTER_BYTES);
  if (base >= FIRST_GOLDEN) addMarks(bytes, `image ${base}`);
  return Buffer.concat([bytes], DISK_BYTES);
}

export interface GuestWrite {
  readonly offset: number;
  readonly bytes: Buffer;
}

/**
 * Returns the data that a guest writes before shelve number `shelve`. The first write covers all of the guest's
 * clusters, and each later write covers half.
 */
export function guestWrite(instance: number, shelve: number): GuestWrite {
  const clusters = shelve === 0 ? GUEST.clusters : GUEST.clusters / 2;
  const first = GUEST.first + (shelve % 2) * clusters;
  const name = `${instance}.${shelve}`;
  const bytes = noise(`guest ${name}`, clusters * CLUSTER_BYTES);
  addMarks(bytes, name);
  return { offset: first * CLUSTER_BYTES, bytes };
}

/** Returns the expected raw disk of an instance that has been shelved `shelves` times. */
export function diskContent(instance: { readonly number: number; readonly base: number }, shelves: number): Buffer {
  const disk = baseContent(instance.base);
  for (let shelve = 0; shelve < shelves; shelve += 1) {
    const { offset, bytes } = guestWrite(instance.number, shelve);
    bytes.copy(disk, offset);
  }
  return disk;
}

/** Finds markers at any offset. Each marker identifies one block of one write or golden image. */
export function findMarks(bytes: Buffer): string[] {
  const marks: string[] = [];
  for (let at = bytes.indexOf(MARK_PREFIX); at >= 0; at = bytes.indexOf(MARK_PREFIX, at + 1))
    marks.push(bytes.toString('latin1', at + MARK_PREFIX.length, bytes.indexOf(MARK_END, at)));
  return marks;
}

function addMarks(bytes: Buffer, name: string): void {
  for (let at = 0; at < bytes.length; at += MARKED_BYTES) bytes.write(`${MARK_PREFIX}${name}.${at}${MARK_END}`, at);
}

function noise(name: string, length: number): Buffer {
  const key = createHash('sha256').update(name).digest();
  return createCipheriv('aes-256-ctr', key, Buffer.alloc(16)).update(Buffer.alloc(length));
}
