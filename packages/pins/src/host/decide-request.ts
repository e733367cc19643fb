/** Admission rules for new pins on a host. The size of a pin is checked later, in `decide-space.ts`. */
import { isRawImage } from '@quarry/content';
import type { ImageRecord } from '@quarry/content';
import { ownerRules } from '../pin.ts';
import type { WantedPin } from '../pin.ts';
import type { Requester } from '../pin-calls.ts';

export interface HostFacts {
  /** This host's peer ID. */
  readonly self: string;
  readonly isSeeder: boolean;
  readonly isDraining: boolean;
  /** The number of existing pins of the same owner that count toward `OwnerRules.maxPins`. */
  readonly pinCount: number;
  /** Whether the record has a valid signature from a seeder. */
  readonly isSigned: (record: ImageRecord) => boolean;
  readonly hasTombstone: (record: ImageRecord) => boolean;
}

/** Returns the reason why the host refuses the pin, or undefined if it accepts the pin. */
export function findRefusalReason(
  { owner, record, shelvedOn }: WantedPin,
  from: Requester,
  host: HostFacts,
): string | undefined {
  const { requester, maxPins } = ownerRules[owner];
  if (requester === 'none') return 'this kind of pin can only be created by a command on this host';
  if (requester === 'member' && !host.isSeeder) return 'only a seeder accepts this kind of pin';
  if (requester === 'trusted' && !from.isTrusted)
    return 'only a seeder can request this kind of pin. Run the command on a seeder';
  if (host.pinCount >= maxPins) return `this host accepts at most ${maxPins} pins of this kind`;
  // A lazy pin retains a raw image that the seeder already has, so the signature and the image's state are irrelevant.
  if (owner === 'lazy') return undefined;
  // A draining host already has any snapshot that it has just shelved. Accepting that pin lets the seeder move the
  // snapshot to another host like any other replica.
  if (host.isDraining && shelvedOn?.host !== host.self) return 'this host is not accepting new images';
  if (isRawImage(record.ref)) return 'a raw image can only be pinned by a lazy file';
  if (!host.isSigned(record)) return 'the image is not signed by a seeder of this cluster';
  if (host.hasTombstone(record)) return 'the image was deleted or purged';
  return undefined;
}
