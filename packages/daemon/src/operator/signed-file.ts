import { decodeSetting, encodeSetting, isSignedByCluster } from '@quarry/tracker';
import type { ClusterSetting } from '@quarry/tracker';
import * as v from 'valibot';
import { openStateFile } from '../common/state-file.ts';
import type { Warnings } from '../common/warnings.ts';

/** A file that stores signed cluster settings. */
export interface SignedFile {
  /** The settings that were loaded at startup, excluding those from a different cluster. */
  readonly saved: readonly ClusterSetting[];
  /** Replaces the file's contents. `settings` is called once earlier writes have finished. */
  write(settings: () => Iterable<ClusterSetting>): Promise<void>;
}

/** `cluster` is the cluster's public key. See `openStateFile` for the other options and the errors. */
export async function openSignedFile(
  path: string,
  { cluster, loss, warnings }: { readonly cluster: Uint8Array; readonly loss: string; readonly warnings: Warnings },
): Promise<SignedFile> {
  const isSetting = v.check((signed: string) => readSetting(signed) !== undefined, 'a signed setting');
  const options = { absent: [], schema: v.array(v.pipe(v.string(), isSetting)), loss, warnings };
  const file = await openStateFile<readonly string[]>(path, options);
  const toText = (setting: ClusterSetting): string => Buffer.from(encodeSetting(setting)).toString('base64');
  return {
    saved: file.value.flatMap((signed) => readSetting(signed) ?? []).filter((one) => isSignedByCluster(one, cluster)),
    write: (settings) => file.update(() => Array.from(settings(), toText)),
  };
}

/** Returns undefined if the text is not a base64-encoded signed setting. */
function readSetting(signed: string): ClusterSetting | undefined {
  try {
    return decodeSetting(Buffer.from(signed, 'base64'));
  } catch {
    return undefined; // the file is corrupt or was written by a newer version
  }
}
