import type { ImageRef } from '@quarry/content';
import type { Exchange, HandlerDeps } from '../exchange.ts';
import { writeHead } from '../forward.ts';
import { endToEndHeaders } from '../headers.ts';
import type { ReadableImage } from '../ports/prepared-disks.ts';
import { endResponse } from '../relay-body.ts';
import { servedHead, type AllowedRead } from './decide-read.ts';
import { downloadBytes, type Download } from './download-bytes.ts';
import { checkedBytes, openAllowedImage } from './open-allowed-image.ts';
import { clientRests, countSent, type Tally } from './tally.ts';
import { writeBody } from './write-body.ts';

/** A download that Glance has allowed. */
export interface AllowedDownload {
  readonly read: AllowedRead;
  /** Of Glance's answer. */
  readonly requestId: string | undefined;
  readonly download: Download;
}

/**
 * Sends an empty body if the disk of the instance can be prepared, else the image. The client got no hash, so the gateway
 * compares it, and cuts the connection before the end of a wrong image. The headers go out first: Nova then creates the file that the
 * prepared disk needs. They have no length, because the body may be empty.
 */
export async function serveWithoutHash(
  deps: HandlerDeps,
  exchange: Exchange,
  { read, requestId, download }: AllowedDownload,
  tally: Tally,
): Promise<void> {
  const { response, caller, signal, startedAtMs } = exchange;
  const { status, message, headers } = servedHead(read, { requestId, date: new Date(deps.clock.wallMs()) });
  writeHead(response, status, message, endToEndHeaders(headers, ['content-length', 'content-md5']));
  response.flushHeaders();
  const openImage = (ref: ImageRef): Promise<ReadableImage> => openAllowedImage(deps, exchange, ref);
  if (await deps.preparedDisks?.()?.prepare(read.image, { openImage, caller, startedAtMs, signal })) {
    tally.served = 'prepared';
    return await endResponse(response, 0);
  }
  const bytes = checkedBytes(read.image, downloadBytes(deps, download, undefined));
  await writeBody(
    exchange,
    bytes,
    (count) => countSent(deps, tally, count),
    undefined,
    () => clientRests(deps.clock, tally),
  );
  if (tally.sources.some(({ kind }) => kind === 'quarry')) tally.served = 'quarry';
}
