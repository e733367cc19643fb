import { randomBytes } from 'node:crypto';
import { link, mkdir, open, rm, type FileHandle } from 'node:fs/promises';
import { dirname } from 'node:path';
import { errorCode, messageOf, readTextStream, syncDirectory } from '@quarry/runtime';
import { SwarmError } from './swarm-error.ts';

/** Larger than any valid key. Files above this size are rejected without being read. */
const MAX_SECRET_BYTES = 4096;

export interface SecretFileRules {
  /** How error messages refer to the secret, such as `the cluster key`. */
  readonly what: string;
  /** Permission bits that must not be set. `fix` tells the operator what to do if they are. */
  readonly forbiddenMode: number;
  readonly fix: string;
}

/**
 * Reads a small secret file that Quarry has written. Returns undefined if it does not exist, and throws
 * SWARM_BAD_IDENTITY for any other error.
 */
export function readSecretFile(path: string, rules: SecretFileRules): Promise<Uint8Array | undefined> {
  return readSecret(path, rules, async (file) => {
    const { size } = await file.stat();
    if (size <= MAX_SECRET_BYTES) return new Uint8Array(await file.readFile());
    const message = `${path} is too large to be ${rules.what} (${size} bytes). Check the path`;
    throw new SwarmError('SWARM_BAD_IDENTITY', message, { details: { path, size } });
  });
}

/** Like `readSecretFile`, but for a text file or pipe that the operator supplies. */
export function readSecretText(path: string, rules: SecretFileRules): Promise<string | undefined> {
  return readSecret(path, rules, (file) => readTextStream(file.createReadStream()));
}

async function readSecret<T>(
  path: string,
  rules: SecretFileRules,
  read: (file: FileHandle) => Promise<T>,
): Promise<T | undefined> {
  try {
    await using file = await open(path, 'r');
    const { mode } = await file.stat();
    if ((mode & rules.forbiddenMode) !== 0) {
      throw new SwarmError(
        'SWARM_BAD_IDENTITY',
        `other users can read or write ${rules.what} in ${path} (mode ${(mode & 0o777).toString(8)}): ${rules.fix}`,
        { details: { path, mode: mode & 0o777 } },
      );
    }
    return await read(file);
  } catch (cause) {
    if (cause instanceof SwarmError) throw cause;
    if (errorCode(cause) === 'ENOENT') return undefined;
    const code = errorCode(cause);
    const why = code
      ? ` (${code}). The user that Quarry runs as needs read access to the file`
      : `: ${messageOf(cause)}`;
    throw new SwarmError('SWARM_BAD_IDENTITY', `cannot read ${rules.what} from ${path}${why}`, {
      details: { path },
      cause,
    });
  }
}

/**
 * Atomically creates a file with mode 0600, so that a crash cannot leave it incomplete. Writes and syncs a temporary
 * file, then hard-links it to the final name, which fails if that name exists. Resolves to whether the file was
 * created.
 */
export async function createSecretFile(path: string, bytes: Uint8Array, what: string): Promise<boolean> {
  const tempPath = `${path}.${randomBytes(6).toString('hex')}.new`;
  try {
    await mkdir(dirname(path), { recursive: true, mode: 0o700 });
    await writeSynced(tempPath, bytes);
    await link(tempPath, path);
    await syncDirectory(dirname(path));
    return true;
  } catch (cause) {
    if (errorCode(cause) === 'EEXIST') return false;
    throw new SwarmError(
      'SWARM_BAD_IDENTITY',
      `cannot write ${what} to ${path} (${errorCode(cause) ?? String(cause)}). The user that Quarry runs as needs write access to the directory`,
      { details: { path }, cause },
    );
  } finally {
    await rm(tempPath, { force: true });
  }
}

async function writeSynced(path: string, bytes: Uint8Array): Promise<void> {
  await using file = await open(path, 'wx', 0o600);
  await file.writeFile(bytes);
  await file.sync();
}
