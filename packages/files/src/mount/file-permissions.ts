/** The owner and the mode of the files in a mount. */
import { readFileSync, statSync } from 'node:fs';
import { errorCode } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import type { Permissions } from '../fuse/fuse-format.ts';
import { replaceFileNow } from './replace-file-now.ts';

export interface FilePermissions {
  current(): Permissions;
  change(change: Partial<Permissions>): void;
}

export const ONLY_ROOT: Permissions = { uid: 0, gid: 0, mode: 0o600 };

export const permissionsSchema: v.GenericSchema<Permissions> = v.object({
  uid: v.number(),
  gid: v.number(),
  mode: v.number(),
});

/** For Nova. libvirt changes the owner and the mode. That has no effect, so no guest can lock out the others. */
export function permissionsOfDirectory(directory: string): FilePermissions {
  return {
    current() {
      const { uid, gid } = statSync(directory);
      return { uid, gid, mode: 0o644 };
    },
    change() {},
  };
}

/** As for an ordinary file, a change outlasts a reboot. It is saved in `file`, and fails if that is not possible. */
export function savedPermissions(file: string, initial: Permissions): FilePermissions {
  let current = initial;
  try {
    current = fromJson(permissionsSchema, file)(readFileSync(file, 'utf8'));
  } catch (error) {
    // Guests wait for this process. If it cannot know the permissions, it lets only root open the file.
    if (errorCode(error) !== 'ENOENT') current = ONLY_ROOT;
  }
  return {
    current: () => current,
    change(change) {
      const next = { ...current, ...change };
      replaceFileNow(file, JSON.stringify(next), { mode: 0o600, flush: true });
      current = next;
    },
  };
}
