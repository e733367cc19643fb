import { decodeSetting, encodeSetting, isSignedByCluster } from '@quarry/tracker';
import type { ClusterSetting } from '@quarry/tracker';
import * as v from 'valibot';
import { openListFile } from '../common/state-file.ts';
import type { Warnings } from '../common/warnings.ts';

/** A file that stores signed cluster settings. */
export interface SignedFile {
  /** The settings that were loaded at startup, excluding those from a different cluster. */
  readonly saved: readonly ClusterSetting[];
  /** Replaces the file's contents. `settings` is called once earlier writes have finished. */
  write(settings: () => Iterable<ClusterSetting>): Promise<void>;
}

/** `cluster` is the cluster's public key. See `openListFile` for the other options and the errors. */
export async function openSignedFile(
  path: string,
  { cluster, loss, warnings }: { readonly cluster: Uint8Array; readonly loss: string; readonly warnings: Warnings },
): Promise<SignedFile> {
  const entry = v.pipe(v.string(), v.transform(readSetting), v.custom<ClusterSetting>(Boolean));
  const file = await openListFile(path, { entry, loss, warnings });
  const toText = (setting: ClusterSetting): string => Buffer.from(encodeSetting(setting)).toString('base64');
  return {
    saved: file.saved.filter((one) => isSignedByCluster(one, cluster)),
    write: (settings) => file.write(() => Array.from(settings(), toText)),
  };
}

/** Returns undefined if the text is not a base64-encoded signed setting. */
function readSetting(signed: string): ClusterSetting | undefined {
  try {
    return decodeSetting(Buffer.from(signed, 'base64'));
  } catch {
    return undefined; // the entry is corrupt or was written by a newer version
  }
}
