/**
 * The CLI's side of cloning a cached image. The CLI may run as root, so it never opens a path that the daemon names, and
 * the daemon never receives a descriptor of the destination.
 */
import { once } from 'node:events';
import { closeSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import type { PartFile } from '@quarry/image';
import { messageOf, type Abortable } from '@quarry/runtime';
import { areInRegularFiles, detachSocket, receiveDescriptor, type RangeCopy } from '@quarry/runtime/linux';
import type { BatchRange } from '../../common/call-types.ts';
import { controlSockets } from '../../common/fallback-path.ts';
import { nextFetchBatch, openFetchChannel } from '../../control/control-api.ts';
import type { ControlClient } from '../../control/control-client.ts';
import { ControlError } from '../../control/control-error.ts';
import { http } from '../../control/sockets.ts';
import type { FetchAddress } from './read-data.ts';

/**
 * Resolves to whether the file now contains the image. If not, its contents are undefined.
 * @throws ControlError; the errors of `PartFile.clone`
 */
export async function cloneImage(
  client: ControlClient,
  address: FetchAddress,
  { file, imageBytes }: { readonly file: Pick<PartFile, 'clone'>; readonly imageBytes: number },
  options: Abortable,
): Promise<boolean> {
  using channel = new DisposableStack();
  const channelFd = channel.adopt(await openChannel(address, options), closeSync);
  for (;;) {
    const batch = await client.call(nextFetchBatch, { id: address.id }, options);
    if (batch.kind !== 'ranges') return batch.kind === 'complete';
    using files = new DisposableStack();
    const fds = Array.from({ length: batch.fileCount }, () =>
      files.adopt(receiveDescriptor(channelFd) ?? refuse(), closeSync),
    );
    const copies = batch.ranges.map((range) => copyOf(range, fds, imageBytes));
    if (!(await areInRegularFiles(copies))) refuse();
    await file.clone(copies, options);
  }
}

function copyOf({ file, position, length, to }: BatchRange, fds: readonly number[], imageBytes: number): RangeCopy {
  const isValid = [file, position, length, to].every((value) => Number.isSafeInteger(value) && value >= 0);
  if (!isValid || to + length > imageBytes) refuse();
  return { fd: fds[file] ?? refuse(), position, length, to };
}

function refuse(): never {
  throw new ControlError('CONTROL_LOST', 'the daemon sent an invalid range of its cache');
}

async function openChannel({ socketPath, id }: FetchAddress, { signal }: Abortable): Promise<number> {
  const openAt = async (path: string): Promise<number> => {
    const request = http.get({ socketPath: path, path: openFetchChannel.path.replace('*', id), agent: false, signal });
    const [response] = (await once(request, 'response')) as [IncomingMessage];
    for (const side of [request, response]) side.on('error', () => {}); // detaching the socket interrupts the exchange
    if (response.statusCode === 200) return detachSocket(response.socket);
    request.destroy();
    throw new Error(`unexpected HTTP status ${response.statusCode}`);
  };
  const [primary, fallback] = controlSockets(socketPath);
  try {
    return await openAt(primary).catch(() => openAt(fallback));
  } catch (cause) {
    const message = `the daemon at ${socketPath} stopped sending the image: ${messageOf(cause)}`;
    throw new ControlError('CONTROL_LOST', message, { cause, canRetry: true });
  }
}
