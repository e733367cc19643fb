import { decodeSetting, encodeSetting, isGenuine } from '@quarry/tracker';
import type { ClusterSetting } from '@quarry/tracker';
import * as v from 'valibot';
import { openStateFile } from '../common/state-file.ts';
import type { Warnings } from '../common/warnings.ts';

/** A file with signed cluster settings. */
export interface SignedFile {
  /** The content at the start, without the settings of another cluster. */
  readonly saved: readonly ClusterSetting[];
  /** Replaces the content. Calls `settings` when earlier writes have ended. */
  write(settings: () => Iterable<ClusterSetting>): Promise<void>;
}

/** `cluster` is the public half of the cluster key. See `openStateFile` for the other options and the errors. */
export async function openSignedFile(
  path: string,
  { cluster, loss, warnings }: { readonly cluster: Uint8Array; readonly loss: string; readonly warnings: Warnings },
): Promise<SignedFile> {
  const isSetting = v.check((signed: string) => readSetting(signed) !== undefined, 'a signed setting');
  const options = { absent: [], schema: v.array(v.pipe(v.string(), isSetting)), loss, warnings };
  const file = await openStateFile<readonly string[]>(path, options);
  const toText = (setting: ClusterSetting): string => Buffer.from(encodeSetting(setting)).toString('base64');
  return {
    saved: file.value.flatMap((signed) => readSetting(signed) ?? []).filter((one) => isGenuine(one, cluster)),
    write: (settings) => file.update(() => Array.from(settings(), toText)),
  };
}

/** Returns undefined for text that is not a signed setting in base64. */
function readSetting(signed: string): ClusterSetting | undefined {
  try {
    return decodeSetting(Buffer.from(signed, 'base64'));
  } catch {
    return undefined; // the file is damaged, or a later version has written it
  }
}
