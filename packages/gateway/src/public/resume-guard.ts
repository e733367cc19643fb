/**
 * curl, wget and qemu-img continue a download without a validator, so they would join two versions of an image. The
 * gateway therefore remembers what it has sent to each client under each name, and refuses such a request. Pure.
 *
 * A client is an address and a User-Agent. A request for byte 0 or for a suffix continues nothing, and is never refused.
 */
import type { IncomingHttpHeaders } from 'node:http';
import { parseRanges } from '../ranges/parse-ranges.ts';

/** The versions of one name that one client has received. */
export interface ClientHistory {
  /** The version of the last answer, also of one to a HEAD. qemu-img sends a HEAD when it opens an image. */
  readonly shown?: string | undefined;
  /** The version of the last body. */
  readonly sent?: string | undefined;
  /** The last body that broke off, and the position that it had reached. */
  readonly cut?: { readonly version: string; readonly endBytes: number } | undefined;
}

/** Whether a GET seems to continue the download of another version than `version`. */
export function continuesOtherVersion(history: ClientHistory, headers: IncomingHttpHeaders, version: string): boolean {
  const [spec] = parseRanges(headers.range) ?? [];
  if (!spec?.first || hasValidator(headers)) return false;
  const continued = spec.last === undefined ? resumedVersion(history, spec.first) : history.shown;
  return continued !== undefined && continued !== version;
}

/** `If-Match: *` names no version. */
function hasValidator(headers: IncomingHttpHeaders): boolean {
  return headers['if-range'] !== undefined || (headers['if-match'] ?? '*') !== '*';
}

/** A body that broke off counts first, because another program of the client may have read the image since. */
function resumedVersion({ cut, sent }: ClientHistory, offset: number): string | undefined {
  return cut && offset <= cut.endBytes ? cut.version : sent;
}

export function afterHead(history: ClientHistory, version: string): ClientHistory {
  return { ...history, shown: version };
}

export function afterFirstByte(history: ClientHistory, version: string): ClientHistory {
  return { ...history, shown: version, sent: version };
}

export function afterCut(history: ClientHistory, version: string, endBytes: number): ClientHistory {
  return { ...history, cut: { version, endBytes } };
}

/** A refused client has to start again. Until it does, it is refused again. */
export function afterRefusal(history: ClientHistory): ClientHistory {
  return { shown: history.shown, sent: history.cut?.version ?? history.sent };
}
