// Sequences in which an operation always finds incomplete lazy files. Drawn sequences have small images, and may miss.
import { MIB } from './model.ts';
import type { Format, Image, Operation, Step } from './model.ts';

/** A throttled host needs more than 20 seconds for this size. */
const SIZE_MIB = 24;

function upload(owner: Image['owner'], format: Format, pattern: number): Step {
  const content = { sizeMib: SIZE_MIB, extents: [{ offset: 0, bytes: SIZE_MIB * MIB, pattern }] };
  return { do: 'upload', owner, host: 0, format, content, claims: { name: 'large' } };
}

const create = { do: 'create', owner: 'alice', flavorMib: SIZE_MIB, staysLazy: true } as const;

/**
 * A compressed public image, and a private snapshot of it. A host has cut the snapshot, so a seeder that reads it again
 * gets other packs.
 */
export function withSnapshot(operation: Operation): Step[] {
  return [
    upload('operator', 'compressed', 2),
    { do: 'seed', image: 0 },
    { ...create, image: 0, host: 0 },
    { do: 'write', instance: 0, extent: { offset: 20 * MIB, bytes: 2 * MIB, pattern: 3 } },
    { do: 'snapshot', instance: 0, name: 'backup' },
    { do: 'seed', image: 1 },
    { do: 'throttle' },
    { ...create, image: 0, host: 1 },
    { ...create, image: 1, host: 1 },
    { do: 'operate', operation, host: 1 },
  ];
}

/** A private image that only the seeder still has. */
export function withDeletedImage(operation: Operation): Step[] {
  return [
    upload('alice', 'qcow2', 4),
    { do: 'seed', image: 0 },
    { do: 'throttle' },
    { ...create, image: 0, host: 1 },
    { do: 'delete', image: 0, host: 0, staysLazy: true },
    { do: 'operate', operation, host: 1 },
  ];
}
