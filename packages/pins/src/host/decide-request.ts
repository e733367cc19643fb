/** Decides whether a host accepts the request for a new pin. Pure. `decide-space.ts` decides about its size later. */
import { isRawImage } from '@quarry/content';
import type { ImageRecord } from '@quarry/content';
import { ownerRules } from '../pin.ts';
import type { WantedPin } from '../pin.ts';
import type { Requester } from '../pin-calls.ts';

export interface HostFacts {
  /** The peer id of this host. */
  readonly self: string;
  readonly isSeeder: boolean;
  readonly isDraining: boolean;
  /** Number of pins of this owner that count for `OwnerRules.maxPins`. */
  readonly pinCount: number;
  /** Whether the record has the valid signature of a seeder. */
  readonly isSigned: (record: ImageRecord) => boolean;
  readonly hasTombstone: (record: ImageRecord) => boolean;
}

/** Returns the reason for a refusal. Undefined: the host accepts. */
export function findObstacle(
  { owner, record, shelvedOn }: WantedPin,
  from: Requester,
  host: HostFacts,
): string | undefined {
  const { requester, maxPins } = ownerRules[owner];
  if (requester === 'none') return 'only a command on this host makes such a pin';
  if (requester === 'member' && !host.isSeeder) return 'only a seeder takes such a pin';
  if (requester === 'trusted' && !from.isTrusted)
    return 'only a seeder can request such a pin. Run the command on a seeder';
  if (host.pinCount >= maxPins) return `this host takes at most ${maxPins} such pins`;
  // The seeder has this raw image already, so the signature and the state of the image do not matter.
  if (owner === 'lazy') return undefined;
  // A drained host has its own new snapshot already. With a pin, the seeder moves it away like any other copy.
  if (host.isDraining && shelvedOn?.host !== host.self) return 'this host takes no new images';
  if (isRawImage(record.ref)) return 'only a lazy file pins a raw image';
  if (!host.isSigned(record)) return 'no seeder of this cluster has signed the image';
  if (host.hasTombstone(record)) return 'the image was deleted';
  return undefined;
}
