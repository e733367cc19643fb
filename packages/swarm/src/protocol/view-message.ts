import { ByteWriter } from '@quarry/content';
import { parseMessage, readText } from './message.ts';
import { protocolLimits } from './protocols.ts';

/** Requests information from a member: the name of a view, and a query. */
export interface ViewAsk {
  readonly view: string;
  /** JSON. */
  readonly query: unknown;
}

const MAX_NAME_BYTES = 32;
/** The name with its length, and the query. */
export const MAX_VIEW_ASK_BYTES: number = 1 + MAX_NAME_BYTES + protocolLimits.maxViewQueryBytes;

/** @throws TypeError for an invalid name or a query that is no JSON; RangeError over the limit */
export function encodeViewAsk({ view, query }: ViewAsk): Uint8Array {
  if (view === '' || Buffer.byteLength(view) > MAX_NAME_BYTES)
    throw new TypeError(`a view's name has 1 to ${MAX_NAME_BYTES} bytes, not ${Buffer.byteLength(view)}`);
  const body = jsonBytes(query);
  if (body.length > protocolLimits.maxViewQueryBytes)
    throw new RangeError(`a view's query has ${body.length} bytes, over ${protocolLimits.maxViewQueryBytes}`);
  const writer = new ByteWriter(1 + MAX_NAME_BYTES + body.length);
  writer.text(view);
  writer.raw(body);
  return writer.finish();
}

export function decodeViewAsk(bytes: Uint8Array): ViewAsk {
  return parseMessage('question for a view', bytes, MAX_VIEW_ASK_BYTES, (reader): ViewAsk => {
    const view = readText(reader, 'name', MAX_NAME_BYTES);
    if (view === '') throw reader.malformed('has an empty name');
    const query = parseJson(reader.view(reader.remaining));
    if (query === undefined) throw reader.malformed('has a query that is not JSON');
    return { view, query: query.value };
  });
}

/** Undefined if the answer is too long. */
export function encodeView(value: unknown): Uint8Array | undefined {
  const bytes = jsonBytes(value);
  return bytes.length > protocolLimits.maxViewBytes ? undefined : bytes;
}

export function decodeView(bytes: Uint8Array): unknown {
  return parseMessage('view', bytes, protocolLimits.maxViewBytes, (reader) => {
    const answer = parseJson(reader.view(reader.remaining));
    if (answer === undefined) throw reader.malformed('is not JSON');
    return answer.value;
  });
}

/** Only accepts the format of JSON.stringify, so that each value has exactly one encoding. */
function parseJson(bytes: Uint8Array): { readonly value: unknown } | undefined {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
    const value: unknown = JSON.parse(text);
    return JSON.stringify(value) === text ? { value } : undefined;
  } catch (error) {
    if (error instanceof SyntaxError || error instanceof TypeError) return undefined;
    throw error;
  }
}

function jsonBytes(value: unknown): Uint8Array {
  const text: unknown = JSON.stringify(value);
  if (typeof text !== 'string') throw new TypeError('a view is JSON');
  return new TextEncoder().encode(text);
}
