/** The last step of a preparation, in which the disk writer replaces Nova's download with the finished files. */
import type { Tokens } from '../nova-api.ts';
import type { BaseFile, DiskWriter, NewDisk, Unconfirmed } from '../writer/disk-writer.ts';
import type { PlacingOptions, RunOptions } from './run-preparation.ts';

export interface HandoverResult {
  /**
   * Set if the disk writer could not reach the Nova API. In that case it wrote only the base file, and Nova creates the
   * disk.
   */
  readonly unconfirmed: Unconfirmed | undefined;
  /** Whether all of the disk's data was cloned rather than copied. */
  readonly isCloned: boolean;
}

/**
 * Has the disk writer move a base file and, for an unshelve, the disk into place. Rejects with the same errors as
 * `DiskWriter.place`.
 */
export type Handover = (file: BaseFile, disk?: NewDisk) => Promise<HandoverResult>;

interface NovaDownload extends Pick<RunOptions, 'excludeOthers'> {
  /** Nova's request ID. */
  readonly request: string;
  /** The format of the image in Glance. */
  readonly diskFormat?: string | undefined;
  /** The tokens with which the disk writer confirms an unshelve. Undefined if there is no disk. */
  readonly tokens: Tokens | undefined;
}

export function createHandover(
  writer: Pick<DiskWriter, 'place'>,
  { excludeOthers, ...download }: NovaDownload,
  options: Pick<PlacingOptions, 'onBuilt' | 'signal'>,
): Handover {
  return async (file, disk) => {
    // Block other downloads of this image. If Nova then opens its download file, this request must be Nova's.
    using _exclusive = excludeOthers();
    let isCloned = false;
    const onCloned = (): void => void (isCloned = true);
    const unconfirmed = await writer.place({ ...file, ...download, disk }, { ...options, onCloned });
    return { unconfirmed, isCloned };
  };
}
