import { once } from 'node:events';
import { constants } from 'node:fs';
import { access, readdir } from 'node:fs/promises';
import type { ClientRequest, IncomingMessage } from 'node:http';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import type { FindingView } from '@quarry/console';
import { errorCode, messageOf } from '@quarry/runtime';
import type { Waiting } from '@quarry/runtime';
import { http } from '../../control/sockets.ts';
import { PlacerError } from './placer/placer.ts';
import type { BaseAdded, Outlook, Placer, PlacerErrorCode, PlacerStatus } from './placer/placer.ts';
import type { NovaApi } from './preparer.ts';

/**
 * Calls the process `quarry placer` through its unix socket. systemd starts it with the first request.
 * If the bytes to write cannot be read, their error is thrown.
 */
export function createPlacerClient({ socketPath }: { readonly socketPath: string }): Placer {
  const call = async <Result>(
    path: string,
    fields: object,
    { signal }: Waiting = {},
    bytes?: AsyncIterable<Uint8Array>,
  ) => {
    signal?.throwIfAborted();
    const query = new URLSearchParams(
      Object.entries(fields).map(([name, value]): [string, string] => [name, String(value)]),
    );
    // The connection stays open after an early answer, or the answer could be lost with the rest of the body.
    const headers = { host: 'placer', connection: 'keep-alive' };
    const request = http.request({
      socketPath,
      method: 'POST',
      path: `${path}?${query.toString()}`,
      headers,
      agent: false,
    });
    request.on('error', () => {}); // `answerOf` reports errors before the answer, and later ones do not matter
    const stop = (): void => void request.destroy(signal?.reason);
    signal?.addEventListener('abort', stop, { once: true });
    let unreadable: { readonly error: unknown } | undefined;
    send(request, bytes).catch((error: unknown) => {
      unreadable = { error };
      request.destroy();
    });
    try {
      return await answerOf<Result>(request);
    } catch (error) {
      signal?.throwIfAborted();
      if (unreadable) throw unreadable.error;
      if (error instanceof PlacerError) throw error;
      const message = messageOf(error);
      throw new PlacerError('PLACER_UNREACHABLE', `quarry placer does not answer at ${socketPath}: ${message}`, {
        cause: error,
      });
    } finally {
      signal?.removeEventListener('abort', stop);
      request.destroy();
    }
  };
  return {
    look: (wanted, waiting) => call<Outlook>('/look', wanted, waiting),
    addBase: (image, bytes, waiting) => call<BaseAdded>('/base', image, waiting, bytes),
    async place(disk, bytes, waiting) {
      await call('/disk', disk, waiting, bytes);
    },
    async release(snapshot, waiting) {
      await call('/release', snapshot, waiting);
    },
    status: (waiting) => call<PlacerStatus>('/status', {}, waiting),
  };
}

/** Sends the bytes until the placer answers, which it also does to refuse them. Rejects if they cannot be read. */
async function send(request: ClientRequest, bytes: AsyncIterable<Uint8Array> = nothing()): Promise<void> {
  const ending = new AbortController();
  for (const event of ['response', 'close']) request.once(event, () => ending.abort());
  for await (const part of bytes) {
    if (ending.signal.aborted) return;
    if (!request.write(part)) await once(request, 'drain', { signal: ending.signal }).catch(() => {});
  }
  request.end();
}

async function* nothing(): AsyncGenerator<Uint8Array> {}

async function answerOf<Result>(request: ClientRequest): Promise<Result> {
  const [response] = (await once(request, 'response')) as [IncomingMessage];
  const value = await json(response);
  if (response.statusCode === 200) return value as Result;
  const { code, message } = value as { readonly code: PlacerErrorCode; readonly message: string };
  throw new PlacerError(code, message);
}

/** For `quarry doctor`: whether disks of unshelved instances can be prepared on this host. */
export async function checkPlacer(
  {
    placer,
    nova,
    instancesPath,
  }: {
    readonly placer: Pick<Placer, 'status'>;
    readonly nova: Pick<NovaApi, 'check'>;
    readonly instancesPath: string;
  },
  waiting: Waiting,
): Promise<readonly FindingView[]> {
  const warning = (says: string, advice: string): FindingView => ({
    check: 'unshelve',
    level: 'warning',
    says: `unshelved instances need a full download: ${says}`,
    advice,
  });
  const status = await placer.status(waiting).catch((error: unknown) => {
    waiting.signal?.throwIfAborted();
    return error instanceof Error ? error : new Error(String(error));
  });
  if (status instanceof Error)
    return [
      warning(
        status.message,
        'Run "systemctl enable --now quarry-placer.socket". The log is in "journalctl -u quarry-placer".',
      ),
    ];
  const findings = status.problems.map(({ says, advice }) => warning(says, advice));
  if (status.instancesPath !== instancesPath)
    findings.push(
      warning(
        `instances_path of Nova is ${status.instancesPath}, but unshelve.instancesPath is ${instancesPath}`,
        'Set unshelve.instancesPath to the same directory.',
      ),
    );
  await nova.check(waiting).catch((error: unknown) => {
    waiting.signal?.throwIfAborted();
    findings.push(warning('Quarry cannot ask Nova', messageOf(error)));
  });
  const unreadable = await findUnreadable(status.baseDirectory);
  if (unreadable !== undefined)
    findings.push(
      warning(
        `this daemon cannot read ${unreadable}`,
        'Its user needs access to the original images of Nova. Check the mode of this file and of the directories above it.',
      ),
    );
  if (findings.length > 0) return findings;
  const says = 'disks of unshelved instances can be prepared on this host';
  return [{ check: 'unshelve', level: 'ok', says, advice: '' }];
}

/** The directory or a file in it that this process may not read. Nova creates the directory with the first instance. */
async function findUnreadable(directory: string): Promise<string | undefined> {
  let path = directory;
  try {
    for (const name of await readdir(directory)) {
      path = join(directory, name);
      await access(path, constants.R_OK);
    }
    return undefined;
  } catch (error) {
    return errorCode(error) === 'ENOENT' ? undefined : `${path} (${errorCode(error)})`;
  }
}
