import { createHash } from 'node:crypto';
import { mkdir, readdir, stat, unlink, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { errorCode, type Clock } from '@quarry/runtime';
import { GatewayError } from '../gateway-error.ts';
import type { UploadMarks } from '../ports.ts';

/**
 * The answer to an upload that Glance did not take.
 *
 * Nova sends a file once: it passes an open file to glanceclient, and a second try sends only the rest of it. After
 * three kinds of answer the client tries again, and each was seen to make an empty or incomplete image, which Glance
 * accepts with a 204; Nova then deletes the original disk (glanceclient 4.1, keystoneauth1 5.0):
 * - 503: Nova itself, up to [glance]num_retries times;
 * - 401: keystoneauth, once, if it can get a new token, as for a service token (`[service_user]
 *   send_service_user_token`);
 * - 3xx: keystoneauth follows with the same body.
 * A reset connection has the same effect. Answers that Nova does not repeat are passed on unchanged.
 *
 * It does not matter how much of the body was read here: a client that does not wait for `100 Continue` sends its whole
 * file before it looks at the answer. Only a client that still waits can start again.
 */
export interface UploadSoFar {
  /**
   * Whether the client may have begun to send. Clients that still wait for `100 Continue`, and those without a body,
   * have not.
   */
  readonly hasBegun: boolean;
  /** Whether the request holds a service token, or another that can be renewed. */
  readonly canRenewToken: boolean;
}

/** The status for the client: Glance's own, or 502 instead of one that would make it send a consumed file again. */
export function uploadAnswer(status: number, { hasBegun, canRenewToken }: UploadSoFar): number {
  if (!hasBegun) return status;
  if (status === 503 || (status >= 300 && status < 400)) return 502;
  if (status === 401 && canRenewToken) return 502;
  return status;
}

export interface UploadMarksOptions {
  /** Created with mode 0700 if it is missing. */
  readonly directory: string;
  /** How long a mark is kept. Must be longer than Nova's retries. */
  readonly keepMs?: number;
}

const KEEP_MS = 3_600_000;
const FILE_NAME = /^[0-9a-f]{64}\.upload$/;

/** @throws GatewayError GATEWAY_NO_SPOOL where the directory cannot be used */
export async function openUploadMarks(
  { clock }: { readonly clock: Clock },
  { directory, keepMs = KEEP_MS }: UploadMarksOptions,
): Promise<UploadMarks> {
  const forget = async (name: string): Promise<void> => {
    await unlink(join(directory, name)).catch((error: unknown) => {
      if (errorCode(error) !== 'ENOENT') throw error;
    });
  };
  const forgetLater = (name: string, ms: number): void => {
    clock.after(ms, () => void forget(name).catch(() => {})); // or at the next start
  };
  try {
    await mkdir(directory, { recursive: true, mode: 0o700 });
    for (const name of await readdir(directory)) {
      if (!FILE_NAME.test(name)) continue;
      const ageMs = clock.wallMs() - (await stat(join(directory, name))).mtimeMs;
      if (ageMs >= keepMs) await forget(name);
      else forgetLater(name, keepMs - ageMs);
    }
  } catch (cause) {
    const message = `cannot use the directory ${directory} for the state of uploads (${errorCode(cause)}). The user of Quarry must own it`;
    throw new GatewayError('GATEWAY_NO_SPOOL', message, { cause });
  }
  return {
    async begin(image, requestId) {
      const name = `${createHash('sha256').update(`${image}\n${requestId}`).digest('hex')}.upload`;
      try {
        // No fsync: the page cache survives this process, and a crash of the host also ends Nova's upload.
        await writeFile(join(directory, name), '', { flag: 'wx', mode: 0o600 });
      } catch (error) {
        if (errorCode(error) === 'EEXIST') return undefined;
        throw error;
      }
      return {
        remove: () => forget(name),
      };
    },
  };
}
