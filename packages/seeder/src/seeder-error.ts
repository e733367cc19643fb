import { CodedError } from '@quarry/runtime';

export type SeederErrorCode =
  /** A host has offered a manifest that is not that of the image. */
  | 'SEEDER_BAD_OFFER'
  /** The rules in `watch.policyFile` are incomplete or contradict each other. */
  | 'SEEDER_BAD_POLICY'
  /** Nova would refuse the image, or its conversion fails or exceeds a limit. It is not converted to raw. */
  | 'SEEDER_IMAGE_REFUSED'
  /** Hosts have not sent a manifest or its chunks to the seeder in time. */
  | 'SEEDER_OFFER_TIMEOUT'
  /** A seeder lacks qemu-img or its sandbox, so compressed images and other formats than qcow2 are not converted to raw. */
  | 'SEEDER_NO_QEMU_IMG'
  /** No host waits for the image, and the seeder does not read it unasked. */
  | 'SEEDER_NOT_NEEDED'
  /** The cache of a seeder has no space for an image or its raw image. */
  | 'SEEDER_NO_SPACE'
  /** Two files that should be seeded have the same name. */
  | 'SEEDER_DUPLICATE_NAME'
  /** The image was deleted or deactivated, so the seeder does not sign it. */
  | 'SEEDER_WITHDRAWN'
  /** The state file of the seeder cannot be read or written. */
  | 'SEEDER_STATE_UNUSABLE';

export class SeederError extends CodedError<SeederErrorCode> {}
