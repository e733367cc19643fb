import { CodedError } from '@quarry/runtime';

export type LazyErrorCode =
  /** The host takes no new lazy files because an operator drains it. */
  | 'LAZY_DRAINING'
  /** The host has too many lazy files, or its disk has no space for them. */
  | 'LAZY_NO_SPACE'
  /** No seeder keeps the image for this host, so a lazy file might never become complete. */
  | 'LAZY_NO_PEERS'
  /** Earlier guests still read a complete copy of the lazy file, so the new base file is whole. */
  | 'LAZY_FILE_EXISTS'
  /** An earlier cluster key has signed other bytes for a lazy file than its image has. */
  | 'LAZY_UNTRUSTED'
  /** The directory of lazy files cannot be used. */
  | 'LAZY_DIRECTORY_UNUSABLE';

export class LazyError extends CodedError<LazyErrorCode> {}
