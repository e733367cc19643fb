import { CodedError } from '@quarry/runtime';

export type SeederErrorCode =
  /** The rules in `watch.policyFile` are incomplete or contradict each other. */
  | 'SEEDER_BAD_POLICY'
  /** Nova would refuse the image, or its conversion fails or exceeds a limit. It gets no guest view. */
  | 'SEEDER_IMAGE_REFUSED'
  /** A seeder cannot run qemu-img, which makes the guest views of compressed images and of other formats than qcow2. */
  | 'SEEDER_NO_QEMU_IMG'
  /** The store of a seeder has no space for an image or its guest view. */
  | 'SEEDER_NO_ROOM'
  /** The state file of the seeder cannot be read or written. */
  | 'SEEDER_STATE_UNUSABLE';

export class SeederError extends CodedError<SeederErrorCode> {}
