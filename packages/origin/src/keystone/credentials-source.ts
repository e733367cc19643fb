import { statSync } from 'node:fs';
import { errorCode, messageOf, readTextFile } from '@quarry/runtime';
import { OriginError } from '../options.ts';

export type Environment = Readonly<Record<string, string | undefined>>;

/** An account's settings, wherever they are written. They are identified by their openrc variables. */
export interface CredentialsSource {
  /** The place, for error messages. */
  readonly where: string;
  /** The files that only their owner may be able to access. */
  readonly privateFiles: readonly string[];
  readonly read: (variable: string) => string | undefined;
  /** Returns the setting's name in this source, if that is not the variable itself. */
  readonly nameOf?: (variable: string) => string;
  /** A mistake in the source that probably explains a missing setting. */
  readonly mistake?: string | undefined;
}

const PERMISSIONS_FIX = 'Run "chmod 600" on it, and "chown quarry:" if a Quarry service reads it';

/** @throws OriginError ORIGIN_BAD_CREDENTIALS */
export function readCredentialsFile(path: string): string {
  try {
    return readTextFile(path);
  } catch (cause) {
    const code = errorCode(cause);
    const fix = code === 'EACCES' ? `. ${PERMISSIONS_FIX}` : '';
    throw badCredentials(path, code ? `cannot read the file (${code})${fix}` : messageOf(cause), cause);
  }
}

/** @throws OriginError ORIGIN_BAD_CREDENTIALS unless only the file's owner has access to it */
export function checkPrivate(path: string): void {
  if ((statSync(path).mode & 0o077) !== 0)
    throw badCredentials(
      path,
      `the file is accessible to other users. ${PERMISSIONS_FIX}. Then replace the credential`,
    );
}

export function badCredentials(where: string, why: string, cause?: unknown): OriginError {
  return new OriginError('ORIGIN_BAD_CREDENTIALS', `cannot use the credentials in ${where}: ${why}`, {
    details: { where },
    cause,
  });
}
