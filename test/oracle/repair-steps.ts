// Fixed sequences in which an operator action always runs while lazy files are incomplete. Generated sequences use
// small images, so they may miss this case.
import { MIB } from './model.ts';
import type { Format, Image, Operation, Step } from './model.ts';

/** A throttled host takes more than 20 seconds to download an image of this size. */
const SIZE_MIB = 24;

function upload(owner: Image['owner'], format: Format, pattern: number): Step {
  const content = { sizeMib: SIZE_MIB, extents: [{ offset: 0, bytes: SIZE_MIB * MIB, pattern }] };
  return { do: 'upload', owner, host: 0, format, content, claims: { name: 'large' } };
}

const create = { do: 'create', owner: 'alice', flavorMib: SIZE_MIB, staysLazy: true } as const;

/**
 * A sequence with a compressed public image and a private snapshot based on it. The snapshot was chunked by a host, so
 * a seeder that reads it again produces different packs.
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

/** A sequence with a private image that is deleted from Glance, so that only the seeder still stores it. */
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
