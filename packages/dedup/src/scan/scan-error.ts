import { CodedError } from '@quarry/runtime';

type ScanErrorCode =
  /** An image given to `quarry scan` is a qcow2 overlay, which contains only part of a disk. */
  'SCAN_BACKING_FILE';

export class ScanError extends CodedError<ScanErrorCode> {}
