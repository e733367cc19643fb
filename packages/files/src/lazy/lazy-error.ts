import { CodedError } from '@quarry/runtime';

export type LazyErrorCode =
  /** The host does not accept new lazy files because an operator is draining it. */
  | 'LAZY_DRAINING'
  /** The host has too many lazy files, or not enough disk space for them. */
  | 'LAZY_NO_SPACE'
  /** No seeder retains the image for this host, so a lazy file might never complete. */
  | 'LAZY_NO_PEERS'
  /**
   * Existing guests are still reading a completed version of the lazy file, so the new base file must be a whole base
   * file.
   */
  | 'LAZY_FILE_EXISTS'
  /** A previous cluster key signed content for a lazy file that differs from its image. */
  | 'LAZY_UNTRUSTED'
  /** The lazy file directory is unusable. */
  | 'LAZY_DIRECTORY_UNUSABLE';

export class LazyError extends CodedError<LazyErrorCode> {}
