import { CodedError } from '@quarry/runtime';

export type SeederErrorCode =
  /** A host offered a manifest that does not match the image. */
  | 'SEEDER_BAD_OFFER'
  /** The rules in `watch.policyFile` are incomplete or contradict each other. */
  | 'SEEDER_BAD_POLICY'
  /** The image is not converted to raw, because Nova would reject it or its conversion failed or exceeded a limit. */
  | 'SEEDER_IMAGE_REFUSED'
  /** Hosts did not send a manifest or its chunks to the seeder in time. */
  | 'SEEDER_OFFER_TIMEOUT'
  /**
   * qemu-img or its sandbox is unavailable, so the seeder cannot convert compressed images or formats other than qcow2
   * to raw.
   */
  | 'SEEDER_NO_QEMU_IMG'
  /** No host is waiting for the image, and the seeder will not read it in the background. */
  | 'SEEDER_NOT_NEEDED'
  /** The seeder's cache has no space for an image or its raw image. */
  | 'SEEDER_NO_SPACE'
  /** Another seeder has given up on the image, because its reads from the Glance store were interrupted. */
  | 'SEEDER_READ_INTERRUPTED'
  /** Two files to be seeded have the same name. */
  | 'SEEDER_DUPLICATE_NAME'
  /** The image was deleted or deactivated, so the seeder does not sign it. */
  | 'SEEDER_WITHDRAWN'
  /** The seeder's state file cannot be read or written. */
  | 'SEEDER_STATE_UNUSABLE';

export class SeederError extends CodedError<SeederErrorCode> {}
